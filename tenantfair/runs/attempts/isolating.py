"""Decides which runs execute in a process of their own (decision 0048).

A task that has harmed a worker's process leaves a mark on its tenant's row. Until the mark expires, all runs
of the tenant are isolated. After that only the runs of that task are, until one of them ends normally.
"""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, Literal, get_args

from tenantfair.claim.records import Lease
from tenantfair.conf import get_settings
from tenantfair.core.task_options import options_of
from tenantfair.db import Database
from tenantfair.tenants import TENANTLESS_SCOPE

# What a task did: it ended its process, it had to be stopped by force, or it ran in a harmed process.
Harm = Literal["crashed", "blocked", "suspected"]
# Besides a mark: the task asks for it, or the run's last start had no outcome.
IsolationReason = Literal["crashed", "blocked", "suspected", "requested", "restarted"]

# A suspected run starts again within a lease. By the end of the next, the guilty one has usually been found.
_SUSPECTED_LEASES: Final = 2


@dataclass(frozen=True, slots=True)
class Mark:
    """One task's mark. `until` is a timestamp by the database's clock."""

    task_path: str
    harm: Harm
    until: float


def read_marks(text: str | None) -> list[Mark]:
    """Return the marks in a tenant's `isolation` column, the one that lasts longest first."""
    # Raw SQL can store anything.
    with suppress(AttributeError, KeyError, TypeError, ValueError, OverflowError, RecursionError):
        stored = json.loads(text or "{}").items()
        marks = [Mark(task_path, mark["harm"], float(mark["until"])) for task_path, mark in stored]
        return sorted((mark for mark in marks if mark.harm in get_args(Harm)), key=lambda mark: -mark.until)
    return []


def find_mark(marks: list[Mark], tenant_id: str | None, task_path: str | None, now: datetime) -> Mark | None:
    """Return the mark that isolates a run of `task_path`, by preference that task's own.

    Tenantless runs have nothing in common, so they are isolated only by the mark of their own task.
    """
    for mark in marks:
        if mark.task_path == task_path:
            return mark
    if tenant_id is not None and marks and marks[0].until > now.timestamp():
        return marks[0]
    return None


def mark_of(lease: Lease) -> Mark | None:
    """Return the mark that isolated the run when it was claimed."""
    if lease.isolation is None:
        return None
    return find_mark(read_marks(lease.isolation), lease.tenant_id, lease.task_path, lease.claimed_at)


def is_restart(lease: Lease) -> bool:
    """Return whether the run's last start had no outcome. A checkpoint resets the count of starts."""
    return lease.attempt > 1 or lease.work_class == "expired"


def is_requested(task_path: str) -> bool:
    """Return whether a task that this process has imported asks for isolation. It imports nothing."""
    module, _, name = task_path.rpartition(".")
    return options_of(getattr(sys.modules.get(module), "__dict__", {}).get(name)).isolated


def mark_params(harm: Harm) -> dict[str, Any]:
    """Return the parameters of mark_tenant.sql that do not name the run."""
    settings = get_settings()
    seconds = settings.isolation_period
    if harm == "suspected":
        seconds = min(seconds, _SUSPECTED_LEASES * settings.lease_seconds)
    return {"harm": harm, "seconds": seconds}


def mark_tenant(lease: Lease, harm: Harm, database: Database) -> None:
    """Record on the run's tenant what its task has done."""
    with database.short_transaction():
        database.execute("mark_tenant", {"run_id": [lease.run_id], **mark_params(harm)})


def suspect_orphans(database: Database) -> None:
    """Mark the tenants whose worker has died with its supervisor, as that supervisor would have done.

    Otherwise the guilty tenant's backlog could end each new worker before a restart has shown its guilt.
    """
    with database.read_committed():
        if rows := database.rows("orphaned_runs", {"seconds": get_settings().isolation_period}):
            database.execute("mark_tenant", {"run_id": [row[0] for row in rows], **mark_params("suspected")})


def can_clear(lease: Lease) -> bool:
    """Return whether a normal end of this attempt clears the mark of its task."""
    mark = mark_of(lease)
    return (
        mark is not None and mark.task_path == lease.task_path and mark.until <= lease.claimed_at.timestamp()
    )


def clear_mark(lease: Lease, database: Database) -> None:
    """Remove the mark of the run's task, unless it has been renewed since the claim."""
    params = {
        "scope_key": lease.tenant_id or TENANTLESS_SCOPE,
        "task_path": lease.task_path,
        "claimed_at": lease.claimed_at.timestamp(),
    }
    with database.short_transaction():
        database.execute("clear_mark", params)
