"""Finds out from the server's sessions whether work waits for a lock or for a synchronous standby."""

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
    """How many sessions wait, and the one whose lock they wait for. Without one, it is a standby."""

    sessions: int
    holder: str
    # Whether it holds up the workers' own statements, whatever their tasks do.
    blocks_workers: bool

    @property
    def waits_for(self) -> WaitsFor:
        """What the sessions wait for."""
        return "lock" if self.holder else "standby"


def read_server_waits(database: Database) -> list[ServerWait]:
    """Return what sessions have been waiting for, the gravest first, as far as the role may see it."""
    # Tasks may use any database of the project.
    names = [str(connections.settings[alias].get("NAME") or "") for alias in list(connections)]
    try:
        with database.savepoint():
            rows = database.rows("server_waits", {"databases": names, "age": _LONG_WAIT})
    except ProgrammingError as error:
        if not sqlstates.is_denied(error):
            raise
        return []
    return [ServerWait(sessions, printable(holder), blocks) for sessions, holder, blocks in rows]


def in_the_way(
    waits: Sequence[ServerWait], capacity: Capacity, queue: str | None, cause: str | None
) -> ServerWait | None:
    """Return the wait that explains why a run of `queue` is held back for `cause`, if one does.

    A task's session cannot be told from a web request's. So a lock counts only if several sessions wait for
    it, and more than half of the threads that the run waits for.
    """
    workers = capacity.serving(queue)
    if cause in {"workers_full", "at_cap"}:
        threads = sum(each.busy for each in workers)
    else:
        threads = sum(each.threads for each in workers) if cause == "awaiting_turn" else 0
    least = max(threads // 2 + 1, 2) if threads else math.inf
    return next((each for each in waits if each.blocks_workers or each.sessions >= least), None)


def sentence(waits_for: WaitsFor, sessions: int) -> str:
    """Return what the sessions wait for, in the active language."""
    if waits_for == "standby":
        return _("Commits wait for a synchronous standby.")
    text = ngettext(
        "%s database session waits for a lock.", "%s database sessions wait for a lock.", sessions
    )
    return text % number_format(sessions, force_grouping=True)


def advice(waits_for: WaitsFor) -> str:
    """Return what ends the wait, in the active language."""
    if waits_for == "standby":
        return _("Bring the standby back. Workers then go on by themselves.")
    return _("Let the session that holds the lock finish, or end it. Work then goes on by itself.")
