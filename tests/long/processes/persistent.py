"""Settings of processes whose connections last."""

from tests.long.processes.settings import *  # noqa: F403
from tests.settings import DATABASES

DATABASES["default"]["CONN_MAX_AGE"] = None
