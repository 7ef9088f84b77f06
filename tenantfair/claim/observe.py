"""Tells `claim_observed` what a claim call came to, in aggregates only."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from operator import attrgetter
from types import TracebackType
from typing import Final, Self, TypedDict

from tenantfair.claim.base import Call, ClaimBatch, Engine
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
    """The arguments of `claim_observed` that say what a call did."""

    inspections: int
    outcomes: Counter[str]
    denials: dict[str, int]
    claim_attempts: int


def summarize(batch: ClaimBatch) -> Summary:
    """Return what there is to tell of the batch's own call. Tells nobody: it may run before the commit."""
    summary = _fruitless(batch.call)
    for words, runs in ((_LEASED, batch.leases), (_POISONED, batch.poisoned)):
        for run in runs:
            summary["outcomes"][words[run.work_class]] += 1
    summary["claim_attempts"] = sum(map(_attempt, batch.leases))
    return summary


def _fruitless(call: Call) -> Summary:
    return Summary(
        inspections=call.inspections, outcomes=Counter(), denials=dict(call.denials), claim_attempts=0
    )


class Observation:
    """Sends `claim_observed` when its block ends, whatever ends it; errors pass through.

    `summary` is None until the call has succeeded. `earlier` are the calls before it, if one exchange
    made several: each is told by itself, and all have the same share of the time.
    """

    __slots__ = ("_demand", "_engine", "_started", "_using", "earlier", "summary")

    def __init__(self, *, using: str, engine: Engine, demand: int) -> None:
        self._using = using
        self._engine = engine
        self._demand = demand
        self.summary: Summary | None = None
        self.earlier: Sequence[Call] = ()

    def __enter__(self) -> Self:
        self._started = time.monotonic()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        refusal = error if isinstance(error, ClaimUnavailable) else None
        duration = (time.monotonic() - self._started) / (len(self.earlier) + 1)
        for call in self.earlier:
            self._send(duration, _fruitless(call))
        self._send(
            duration,
            self.summary or _fruitless(Call(demand=self._demand)),
            result=refusal.reason if refusal else "error" if error else "ok",
            phase=refusal.phase if refusal else None,
        )

    def _send(self, duration: float, summary: Summary, result: str = "ok", phase: str | None = None) -> None:
        claim_observed.send_robust(
            sender=type(self._engine),
            using=self._using,
            engine=self._engine.name,
            result=result,
            phase=phase,
            demand=self._demand,
            duration=duration,
            **summary,
        )
