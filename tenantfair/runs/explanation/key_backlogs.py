"""Reads how many runs of a tenant wait for serial keys, and since when, at a bounded cost."""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime
from typing import Final, NamedTuple

from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only, without_sorts
from tenantfair.policy.inspection import COUNT_LIMIT

# The tenants of one reading share so many rows.
RUNS: Final = 10_000


class KeyBacklog(NamedTuple):
    """The runs of one tenant and queue that wait for their keys. Unless it is exact, there may be more."""

    queue: str
    runs: int
    is_exact: bool
    since: datetime


def read_key_backlogs(database: Database, scope_keys: list[str]) -> defaultdict[str, list[KeyBacklog]]:
    """Return the backlogs of the given tenants, by tenant."""
    found = defaultdict(list)
    if scope_keys:
        params = {"scope_keys": scope_keys, "runs": RUNS, "least": COUNT_LIMIT}
        with index_scans_only(database.alias), without_sorts(database.alias):
            for scope_key, *backlog in database.rows("key_backlogs", params):
                found[scope_key].append(KeyBacklog(*backlog))
    return found
