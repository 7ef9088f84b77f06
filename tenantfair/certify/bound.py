"""The formulas of the bound (docs/explanation/fairness.md)."""

from __future__ import annotations

from typing import Final, NamedTuple

# The most rounds that one turn serves while another tenant waits.
QUANTUM: Final = 8
# The most grants and runs of one call.
GRANTS: Final = 32
OUTCOMES: Final = 256
# A lap ends so many positions after the highest one.
LAP_MARGIN: Final = 32


class Counts(NamedTuple):
    """The turns and runs of others during a wait, and its calls, the last one included."""

    grants: int
    outcomes: int
    calls: int


def bound(*, rounds: int, cohort: int, weights: int, ring: int, budget: int) -> Counts:
    """Return the most that may go before a start, for N, A, W, H and S in this order."""
    idle_calls = -(-(ring - cohort + 1) // budget)
    return Counts(rounds * (cohort - 1), QUANTUM * rounds * weights, rounds * (weights + idle_calls))


def shares(seen: Counts, limit: Counts) -> tuple[float, ...]:
    """Return how much of its limit each count takes up; above 1 is a breach."""
    return tuple(have / (most or 1) for have, most in zip(seen, limit, strict=True))
