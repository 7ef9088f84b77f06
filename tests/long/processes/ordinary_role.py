"""Settings of processes whose role is no superuser, so that limits on connections apply to it."""

import os

from tests.long.processes.settings import *  # noqa: F403
from tests.settings import DATABASES

DATABASES["default"] |= {"USER": "shop", "PASSWORD": "shop"}
if os.environ.get("PROCESS_KEEPS"):
    DATABASES["default"]["CONN_MAX_AGE"] = None
if os.environ.get("PROCESS_POOL"):
    DATABASES["default"]["OPTIONS"]["pool"] = {"min_size": 0, "max_size": 10, "timeout": 2}
