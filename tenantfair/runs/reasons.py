"""The names of the reasons why a run does or does not start."""

from __future__ import annotations

from typing import Final, Literal, get_args

# A run has the first reason that applies, in this order.
Reason = Literal[
    "running",
    "finished",
    "scheduled",
    "waiting",
    "poisoned",
    "paused",
    "at_cap",
    "rate_limited",
    "behind_own_runs",
    "no_worker",
    "workers_full",
    "awaiting_turn",
]
REASONS: Final[tuple[Reason, ...]] = get_args(Reason)

# The reasons that remain for a due run that no limit holds back.
WorkerCause = Literal["no_worker", "workers_full", "awaiting_turn"]
