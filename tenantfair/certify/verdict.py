"""The bound (internals/fairness.md), the rules, and the result of checking a recording."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Final, NamedTuple

# The most rounds that one turn serves while another tenant waits.
QUANTUM: Final = 8
# The most grants and runs of one call.
GRANTS: Final = 32
OUTCOMES: Final = 256
# A lap ends this many positions after the highest one.
LAP_MARGIN: Final = 32


class Counts(NamedTuple):
    """Other tenants' turns and runs during a wait, and its claim calls, including the one that ends it."""

    grants: int
    outcomes: int
    calls: int


def bound(*, rounds: int, cohort: int, weights: int, ring: int, budget: int) -> Counts:
    """Return the highest counts that a wait may reach. The arguments are the formula's N, A, W, H and S."""
    idle_calls = -(-(ring - cohort + 1) // budget)
    return Counts(rounds * (cohort - 1), QUANTUM * rounds * weights, rounds * (weights + idle_calls))


def shares(seen: Counts, limit: Counts) -> tuple[float, ...]:
    """Return how much of its limit each count takes up; above 1 is a breach."""
    return tuple(have / (most or 1) for have, most in zip(seen, limit, strict=True))


class Reason(StrEnum):
    """Why a wait was not judged."""

    BEGAN = "it may have begun before the recording"
    OPEN = "the recording ended first"
    MISSING = "the cursor was moved by something other than a recorded claim"
    FUNCTION = "a function was replaced"
    VIOLATED = "a rule was broken in it"


class Rule(StrEnum):
    """The rules that every claim must follow."""

    BOUND = "no wait is longer than the bound allows"
    CURSOR = "a claim records whose turn is next in the transaction that starts its runs"
    WALK = "turns follow the order of the tenants, in the claim's queues and within the round"
    BUDGET = "a claim gives at most 32 turns, and no more runs than were asked for"
    STOPPED = "while a tenant waits, a claim ends only when it is filled or its scan budget is used"
    QUANTUM = "a turn is no larger than the tenant's weight allows"
    EPOCH = "each turn raises the tenant's count of turns by one"
    FAILURES = "no waiting tenant is passed over"
    LOAN = "nothing is lent while a tenant below its share waits"
    CAP = "no more runs are admitted than the cap of the tenant, its group and the queue allow"
    RATE = "each admission spends one token that the tenant and its group have"
    PAUSE = "nothing starts while its tenant, group, queue or database is paused"


class Violation(NamedTuple):
    """One broken rule. `call` numbers the claim calls from 1, and is None for a write outside any call."""

    rule: Rule
    scope: str | None
    call: int | None
    detail: str


class Window(NamedTuple):
    """A judged wait. `cohort`, `ring`, `failures` and `budget` are the formula's A, H, L and S."""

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
    """A scope's admitted runs and its cap, after the admission that left it the least room."""

    admitted: int
    cap: int


@dataclass
class Verdict:
    """The results for the first `calls` calls of a recording."""

    calls: int = 0
    windows: list[Window] = field(default_factory=list)
    ineligible: Counter[Reason] = field(default_factory=Counter)
    violations: list[Violation] = field(default_factory=list)
    peaks: dict[str, Peak] = field(default_factory=dict)

    def broken(self, rule: Rule, detail: str, scope: str | None = None) -> None:
        """Record a rule that the current call broke."""
        self.violations.append(Violation(rule, scope, self.calls or None, detail))

    def refuse(self, reason: Reason) -> None:
        """Count every wait judged so far as ineligible for `reason`."""
        self.ineligible[reason] += len(self.windows)
        self.windows.clear()


@dataclass(frozen=True, kw_only=True, slots=True)
class Certificate:
    """The verdict on one recording. `ended_by` is `seconds`, `calls`, `rows` or `signal`."""

    database: str
    started_at: datetime
    seconds: float
    ended_by: str
    calls: int
    rows: int
    failures: int
    claim_function: str
    windows: Sequence[Window]
    ineligible: Mapping[Reason, int]
    violations: Sequence[Violation]
    peaks: Mapping[str, Peak]

    @property
    def judged(self) -> int:
        """How many waits were compared with the bound from their beginning to their end."""
        return len(self.windows)

    @property
    def waits(self) -> int:
        """How many waits there were, judged or not."""
        return self.judged + sum(self.ineligible.values())

    @property
    def contended(self) -> list[Window]:
        """The judged waits during which another scope was on the walk. Only these test fairness."""
        return [window for window in self.windows if window.ring > 1]

    @property
    def holds(self) -> bool:
        """Whether at least one contended wait was judged and no rule was broken."""
        return bool(self.contended) and not self.violations

    @property
    def ratio(self) -> float:
        """The largest share of its bound that any window took up; 0 without one."""
        return max((window.ratio for window in self.contended), default=0.0)

    @property
    def ratios(self) -> dict[str, float]:
        """The largest share of its limit that each of the counts took up in any window."""
        return {
            what: max((shares(each.seen, each.limit)[index] for each in self.contended), default=0.0)
            for index, what in enumerate(Counts._fields)
        }

    def worst(self) -> list[tuple[Window, int]]:
        """Return each scope's window nearest to the bound and its number of windows, the nearest first."""
        number = Counter(window.scope for window in self.contended)
        nearest: dict[str, Window] = {}
        for window in self.contended:
            known = nearest.get(window.scope)
            if known is None or (window.ratio, window.seen) > (known.ratio, known.seen):
                nearest[window.scope] = window
        ordered = sorted(nearest.values(), key=lambda window: (-window.ratio, window.scope))
        return [(window, number[window.scope]) for window in ordered]
