"""Sends `claim_observed` with a claim call's aggregate results."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from tenantfair.claim.engines import Engine
from tenantfair.claim.records import ClaimBatch
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.signals import claim_observed

_LEASED: Final = {"admitted_ready": "reacquire", "queued_ready": "promotion", "expired": "steal"}
_POISONED: Final = {
    "admitted_ready": "admitted_poison",
    "queued_ready": "queued_poison",
    "expired": "admitted_poison",
}


def summarize(batch: ClaimBatch) -> dict[str, Any]:
    """Return the arguments of `claim_observed` for a call that has succeeded."""
    outcomes = Counter(_LEASED[lease.work_class] for lease in batch.leases)
    outcomes.update(_POISONED[run.work_class] for run in batch.poisoned)
    return {
        "result": "ok",
        "inspections": batch.call.inspections,
        "outcomes": outcomes,
        "denials": dict(batch.call.denials),
        "claim_attempts": sum(lease.attempt for lease in batch.leases),
    }


@contextmanager
def observed(using: str, engine: Engine, demand: int) -> Iterator[dict[str, Any]]:
    """Send `claim_observed` when the block ends. It yields the arguments of a call that has failed."""
    started = time.monotonic()
    arguments: dict[str, Any] = {"using": using, "engine": engine.name, "demand": demand, "phase": None}
    arguments.update(result="error", inspections=0, outcomes=Counter(), denials={}, claim_attempts=0)
    try:
        yield arguments
    except ClaimUnavailable as refusal:
        arguments.update(result=refusal.reason, phase=refusal.phase)
        raise
    finally:
        claim_observed.send_robust(type(engine), duration=time.monotonic() - started, **arguments)
