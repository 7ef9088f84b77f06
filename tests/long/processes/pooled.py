"""Settings of processes whose database has Django's pool, in its default size of 4."""

from tests.long.processes.settings import *  # noqa: F403
from tests.settings import DATABASES

DATABASES["default"]["OPTIONS"]["pool"] = True
