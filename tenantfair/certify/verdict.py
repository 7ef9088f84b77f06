"""What the judge says about waits and calls."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from tenantfair.certify.bound import Counts, shares


class Reason(StrEnum):
    """Why a wait was not judged."""

    BEGAN = "it may have begun before the recording"
    OPEN = "the recording ended first"
    MISSING = "the cursor was moved by something other than a recorded claim"
    FUNCTION = "a function was replaced"
    VIOLATED = "a rule was broken in it"
    # Reasons of 0.1.0. Such waits are judged now; the names remain for programs that use them.
    RING = "a scope joined or left the ring"
    CAP = "a cap changed"
    POLICY = "the policy changed"
    ROLLED_BACK = "a claim was rolled back"
    NOT_ADMISSIBLE = "the scope could not be granted anything for a time"
    DISTURBED = "another transaction was changing the scope's runs or partition"
    LATE = "the scope became grantable only during the call that served it"
    DAWN = "the bound depends on whether it began with one claim or the next"


class Rule(StrEnum):
    """What every claim must keep."""

    BOUND = "no wait is longer than the bound allows"
    CURSOR = "a claim moves the cursor in the transaction of its grants"
    WALK = "turns follow the cursor, in the claim's queues and within the lap's end"
    BUDGET = "a call makes at most 32 grants and stays within its demand"
    STOPPED = "while a tenant waits, a call ends only when it is filled or its budget is used"
    QUANTUM = "a turn is no larger than the tenant's weight allows"
    EPOCH = "each grant moves the scope's epoch by one"
    FAILURES = "the cursor does not pass a waiting tenant"
    LOAN = "nothing is lent while a tenant below its share waits"
    CAP = "no more runs are admitted than the cap of the tenant, its group and the queue allow"
    RATE = "each admission spends one token that the tenant and its group have"
    PAUSE = "nothing starts while its tenant, group, queue or domain is paused"


class Violation(NamedTuple):
    """One rule broken: whose, at which claim (from 1, None outside of all), and what was seen."""

    rule: Rule
    scope: str | None
    call: int | None
    detail: str


class Window(NamedTuple):
    """A wait that was judged, with its A, H, L and S."""

    scope: str
    cohort: int
    ring: int
    failures: int
    budget: int
    seen: Counts
    limit: Counts

    @property
    def ratio(self) -> float:
        return max(shares(self.seen, self.limit))

    @property
    def holds(self) -> bool:
        return all(seen <= limit for seen, limit in zip(self.seen, self.limit, strict=True))


@dataclass(frozen=True, slots=True)
class Peak:
    """The most runs of a scope that were admitted after a claim admitted one, and the cap then."""

    admitted: int
    cap: int


@dataclass
class Verdict:
    """What has been found in the first `calls` calls of a recording."""

    calls: int = 0
    windows: list[Window] = field(default_factory=list)
    ineligible: Counter[Reason] = field(default_factory=Counter)
    violations: list[Violation] = field(default_factory=list)
    peaks: dict[str, Peak] = field(default_factory=dict)

    def broken(self, rule: Rule, detail: str, scope: str | None = None) -> None:
        """Note a rule that the current call broke."""
        self.violations.append(Violation(rule, scope, self.calls or None, detail))

    def refuse(self, reason: Reason) -> None:
        """Take back the judgement of every wait."""
        self.ineligible[reason] += len(self.windows)
        self.windows.clear()
