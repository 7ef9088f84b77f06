"""Settings with two further databases, whose role the test gives a limit on connections."""

import os

from tests.long.processes.settings import *  # noqa: F403
from tests.settings import DATABASES

_ROLE = os.environ["PROCESS_LIMITED_ROLE"]
DATABASES |= {
    alias: DATABASES["default"] | {"USER": _ROLE, "PASSWORD": _ROLE} for alias in ("reports", "archive")
}
