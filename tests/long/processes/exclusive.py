"""The settings of a project that only one process can load at a time."""

import fcntl
import os

from tests.long.processes.ledger import VARIABLE
from tests.long.processes.settings import *  # noqa: F403

fcntl.flock(os.open(f"{os.environ[VARIABLE]}.lock", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
