"""Records outcomes for a worker that the watchdog has ended because a task held the GIL past its grace.

The watchdog process imports this only then, after it has set Django up.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from typing import Final
from uuid import UUID

from tenantfair import runs
from tenantfair.claim.records import Lease
from tenantfair.execution.control import timeout_error
from tenantfair.execution.execute import fail_attempt
from tenantfair.models import Run
from tenantfair.telemetry.failures import flush_reports

_FLUSH_SECONDS: Final = 2.0


def settle(held: Mapping[UUID, UUID], overdue: Collection[UUID], *, using: str, worker_id: str) -> None:
    """Fail the attempts whose tokens are `overdue`, and give the others back with no attempt spent.

    `held` has the run id of each claim token.
    """
    rows = Run.objects.using(using).filter(run_id__in=held.values(), claim_token__in=held)
    outcomes = [
        fail_attempt(lease, timeout_error(None), using=using, worker_id=worker_id, seconds=_age(lease))
        if lease.claim_token in overdue
        else runs.Released(lease, started=False, interrupted=True)
        for lease in map(_lease, rows)
    ]
    runs.finish(outcomes, using=using)
    flush_reports(_FLUSH_SECONDS)


def _age(lease: Lease) -> float:
    return max(0.0, time.time() - lease.claimed_at.timestamp())


def _lease(run: Run) -> Lease:
    renamed = {
        "database": None,
        "isolation": None,
        "is_late": False,
        "attempt": run.claim_attempts,
        "signals": run.pending_signals,
        "abandons": run.claim_abandons,
        # Only the claim knew these two, and no outcome depends on them.
        "work_class": "admitted_ready",
        "eligible_at": run.claimed_at,
    }
    return Lease._make(renamed[name] if name in renamed else getattr(run, name) for name in Lease._fields)
