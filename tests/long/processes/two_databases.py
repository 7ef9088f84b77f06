"""Settings of processes that have a second database, `east`. Their map never learns of a move."""

import os

from tests.long.processes.settings import *  # noqa: F403
from tests.settings import DATABASES

DATABASES["east"] = {**DATABASES["default"], "NAME": os.environ["PROCESS_EAST"]}


def database_for(tenant_id):
    return "default"
