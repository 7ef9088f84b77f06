"""Finds out from the server's sessions whether work waits for a lock, a standby or a connection."""

from __future__ import annotations

import math
from collections.abc import Sequence
from datetime import timedelta
from typing import Final, NamedTuple

from django.db import ProgrammingError, connections
from django.utils.formats import number_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.core.display import printable
from tenantfair.core.reasons import WaitsFor
from tenantfair.db import Database, sqlstates
from tenantfair.runs.explanation.capacity import Capacity

# Shorter waits are usual. PostgreSQL's own log_lock_waits draws the same line.
_LONG_WAIT: Final = timedelta(seconds=1)


class ServerWait(NamedTuple):
    """What work waits for, how many sessions wait, and the one whose lock they wait for."""

    waits_for: WaitsFor
    sessions: int = 0
    holder: str = ""
    # Whether it holds up the workers' own statements, whatever their tasks do.
    blocks_workers: bool = False


def read_server_waits(database: Database, capacity: Capacity | None = None) -> list[ServerWait]:
    """Return what work has been waiting for, the gravest first, as far as the role may see it.

    With `capacity`, a limit on its workers' connections counts if it is reached while they run tasks.
    """
    busy = [each.worker_id for each in capacity.workers if each.busy] if capacity else []
    # Tasks may use any database of the project.
    names = [str(connections.settings[alias].get("NAME") or "") for alias in list(connections)]
    try:
        with database.savepoint():
            rows = database.rows("server_waits", {"databases": names, "age": _LONG_WAIT})
            limits = database.dicts("connection_limits", {"workers": busy}) if busy else []
    except ProgrammingError as error:
        if not sqlstates.is_denied(error):
            raise
        return []
    waits = [
        ServerWait("lock" if holder else "standby", sessions, printable(holder), blocks)
        for sessions, holder, blocks in rows
    ]
    # Last, because sessions that pile up behind a lock can be what fills the server.
    return (
        [*waits, ServerWait("connection")]
        if any(each["used"] >= each["allowed"] for each in limits)
        else waits
    )


def in_the_way(
    waits: Sequence[ServerWait], capacity: Capacity, queue: str | None, cause: str | None
) -> ServerWait | None:
    """Return the wait that explains why a run of `queue` is held back for `cause`, if one does.

    A task's session cannot be told from a web request's. So a lock counts only if several sessions wait for
    it, and more than half of the threads that the run waits for.
    """
    full = next((each for each in waits if each.waits_for == "connection"), None)
    if cause == "running":
        return full
    workers = capacity.serving(queue)
    if cause in {"workers_full", "at_cap"}:
        threads = sum(each.busy for each in workers)
    else:
        threads, full = sum(each.threads for each in workers) if cause == "awaiting_turn" else 0, None
    least = max(threads // 2 + 1, 2) if threads else math.inf
    return next((each for each in waits if each.blocks_workers or each.sessions >= least), full)


def sentence(waits_for: WaitsFor, sessions: int) -> str:
    """Return what the sessions wait for, in the active language."""
    if waits_for == "standby":
        return _("Commits wait for a synchronous standby.")
    if waits_for == "connection":
        return _("The database server is full, so tasks that need a connection wait for one.")
    text = ngettext(
        "%s database session waits for a lock.", "%s database sessions wait for a lock.", sessions
    )
    return text % number_format(sessions, force_grouping=True)


def advice(waits_for: WaitsFor) -> str:
    """Return what ends the wait, in the active language."""
    if waits_for == "standby":
        return _("Bring the standby back. Workers then go on by themselves.")
    if waits_for == "connection":
        return _("Raise its limit on connections, or run fewer threads. Tasks then go on by themselves.")
    return _("Let the session that holds the lock finish, or end it. Work then goes on by itself.")
