"""Lets the scrapes of many processes share one reading of the gauges, through the survey's row."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Any, Final

from django.db import Error

from tenantfair import __version__
from tenantfair.conf import get_settings
from tenantfair.core.values import listed_queues
from tenantfair.db import Database

# Below Prometheus's usual interval of 15 s, so that no target reports one reading twice.
MAX_AGE_SECONDS: Final = 10


def recent_or_new(read: Callable[[], list[Any]], using: str, queues: Sequence[str] = ()) -> list[Any]:
    """Return a recent reading of a process like this one, or else `read()`, and store that if possible.

    No scrape waits for another: one frozen process would make them all report the database as down.
    """
    database = Database(using)
    role, may_read, may_write = database.one("gauges_rights")
    if not may_read:
        return read()
    params = {"reader": _reader(role, queues), "seconds": MAX_AGE_SECONDS}
    if (recent := database.value("gauges_recent", params)) is not None:
        return list(json.loads(recent))
    reading = read()
    if may_write:
        # The gauges matter most when writes fail, as on a full disk.
        with suppress(Error), database.savepoint():
            database.execute("gauges_store", params | {"samples": json.dumps(reading)})
    return reading


def _reader(role: str, queues: Sequence[str]) -> str:
    """Return a name for what the gauges depend on besides the database.

    It includes the version, so no process meets a gauge that it does not know, or misses one that it does.
    """
    settings = get_settings()
    loop = settings.event_loop, settings.event_loop_connections, settings.event_loop_sync_connections
    facts = [__version__, role, sorted(map(str, settings.periodic)), settings.retention, loop, queues]
    facts += [settings.queue_max_wait, sorted(listed_queues())]
    return sha256(json.dumps(facts, sort_keys=True).encode()).hexdigest()[:16]
