"""Sends `claim_observed` with a claim call's aggregate results."""

from __future__ import annotations

import time
from collections import Counter
from operator import attrgetter
from types import TracebackType
from typing import Final, Self, TypedDict

from tenantfair.claim.records import Call, ClaimBatch, Engine
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.signals import claim_observed

_LEASED: Final = {"admitted_ready": "reacquire", "queued_ready": "promotion", "expired": "steal"}
_POISONED: Final = {
    "admitted_ready": "admitted_poison",
    "queued_ready": "queued_poison",
    "expired": "admitted_poison",
}
_attempt = attrgetter("attempt")


class Summary(TypedDict):
    """The arguments of `claim_observed` that describe a call's results."""

    inspections: int
    outcomes: Counter[str]
    denials: dict[str, int]
    claim_attempts: int


def summarize(batch: ClaimBatch) -> Summary:
    """Summarise the batch's own call."""
    summary = _without_outcomes(batch.call)
    for words, runs in ((_LEASED, batch.leases), (_POISONED, batch.poisoned)):
        for run in runs:
            summary["outcomes"][words[run.work_class]] += 1
    summary["claim_attempts"] = sum(map(_attempt, batch.leases))
    return summary


def _without_outcomes(call: Call) -> Summary:
    return Summary(
        inspections=call.inspections, outcomes=Counter(), denials=dict(call.denials), claim_attempts=0
    )


class Observation:
    """Sends `claim_observed` when its block ends, even by an exception, which it does not catch.

    `summary` is None until the call has succeeded.
    """

    __slots__ = ("_demand", "_engine", "_started", "_using", "summary")

    def __init__(self, *, using: str, engine: Engine, demand: int) -> None:
        self._using = using
        self._engine = engine
        self._demand = demand
        self.summary: Summary | None = None

    def __enter__(self) -> Self:
        self._started = time.monotonic()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        refusal = error if isinstance(error, ClaimUnavailable) else None
        claim_observed.send_robust(
            sender=type(self._engine),
            using=self._using,
            engine=self._engine.name,
            result=refusal.reason if refusal else "error" if error else "ok",
            phase=refusal.phase if refusal else None,
            demand=self._demand,
            duration=time.monotonic() - self._started,
            **(self.summary or _without_outcomes(Call(demand=self._demand))),
        )
