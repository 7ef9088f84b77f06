"""The soak's tenants, and the host's map of them: a file for each tenant that has changed its database."""

import os
import time
from functools import lru_cache
from pathlib import Path

from tests.long.processes import ledger

ALIASES = ("default", "east")
SETTLED = tuple(f"{alias}-{number}" for alias in ALIASES for number in (1, 2, 3))
MOVING = ("default-moving", "east-moving")
QUIET = SETTLED + MOVING
PARENTS = {alias: f"{alias}-group" for alias in ALIASES}
# How long a process may keep a copy of the map.
STALE_SECONDS = 1


def home(tenant):
    """Return the database on which a tenant begins."""
    return tenant.partition("-")[0]


def database_for(tenant):
    """Return what this process's copy of the map says. Processes renew their copies at different times."""
    return _read(tenant, (time.monotonic() + os.getpid() / 7) // STALE_SECONDS)


def switch(tenant, alias):
    draft = _file(tenant).with_suffix(".draft")
    draft.write_text(alias)
    draft.replace(_file(tenant))


@lru_cache(maxsize=64)
def _read(tenant, _period):
    return _file(tenant).read_text() if _file(tenant).exists() else home(tenant)


def _file(tenant):
    return Path(os.environ[ledger.VARIABLE]).with_name(f"{tenant}.map")
