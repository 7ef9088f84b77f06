"""Settings of the soak's driver and workers."""

from tests.long.processes.three_servers import *  # noqa: F403
from tests.settings import TASKS

TASKS["default"]["QUEUES"] = ["default", "imports", "service"]
