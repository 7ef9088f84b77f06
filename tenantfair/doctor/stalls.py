"""Applies the health check's rule for stalls to every tenant, and describes what it finds."""

from __future__ import annotations

from collections import defaultdict
from functools import cached_property

from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.monitoring import Figures, Thresholds
from tenantfair.monitoring.findings import stalls
from tenantfair.runs.explanation import blockers, server_waits
from tenantfair.runs.explanation.capacity import Capacity, read_capacity


class _AllTenants(Figures):
    """A reading that measures each tenant with a due run. It needs no right on the workers' tables."""

    @cached_property
    def capacity(self) -> Capacity:
        return read_capacity(self.using) if self._database.value("may_read_workers") else Capacity(())

    @property
    def has_workers(self) -> bool:
        return bool(self.capacity.workers)

    def _candidates(self) -> tuple[set[str], bool]:
        due = self.runs.filter(status="running", wake_at__lte=self.now).order_by()
        return set(due.values_list("scope_key", flat=True).distinct()), True


def examples(database: Database, thresholds: Thresholds, shown: int) -> dict[str, list[str]]:
    """Return, by kind, a line for each stalled tenant or queue. The first `shown` name what blocks them."""
    found: dict[str, list[str]] = defaultdict(list)
    waits = []
    with index_scans_only(database.alias):
        for problem in stalls.every(_AllTenants(database.alias), thresholds):
            if problem.is_warning or problem.wait is None:
                continue
            if problem.wait.cause == "paused":  # its runs need not be due
                found[problem.kind].append(problem.message)
            else:
                waits.append((problem.kind, problem.wait.scope_key, problem.wait.queue))
    if waits:
        params = dict(
            zip(("kinds", "scope_keys", "queues"), map(list, zip(*waits, strict=True)), strict=True)
        )
        for kind, scope_key, example in database.rows("doctor_stalled", params):
            is_shown = kind == "stalled" and len(found[kind]) < shown
            found[kind].append(example + (_blocker(database, scope_key) if is_shown else ""))
    return found


def _blocker(database: Database, scope_key: str) -> str:
    # A commit that waits for a standby still has its locks, and must not be ended for them.
    if any(wait.waits_for == "standby" for wait in server_waits.read_server_waits(database)):
        return "; commits wait for a synchronous standby"
    if session := blockers.locking_session(database, scope_key):
        return f"; locked by {session}"
    return "; the database is read-only" if blockers.is_read_only(database) else ""
