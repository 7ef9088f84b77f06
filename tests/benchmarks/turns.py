"""What a client does in one turn of a drain. Imports nothing of ours: other products are timed by it too."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Sized
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Turn:
    """Seconds of the session's first call and of each with a grant; `began` and `ended` by the machine."""

    first: float
    claimed: int
    began: float
    ended: float
    calls: list[float]
    refused: int


def prepare(
    claimer: Callable[[], Callable[[], Sized | None]], runs: float, seconds: float
) -> Callable[[], Turn]:
    """Connect, and return what makes a turn: claims until it has its share of `runs` or of `seconds`.

    What a turn takes beyond its share of the runs is taken off the next. A refused claim returns None.
    """
    claim = claimer()
    # A session makes its plans at its first call; here it has done so before the clients start together.
    first = time.monotonic()
    claim()
    first = time.monotonic() - first
    shares = itertools.count(runs, runs)
    total = 0

    def turn() -> Turn:
        nonlocal total
        calls: list[float] = []
        claimed = refused = 0
        share = next(shares) - total
        began = ended = time.monotonic()
        while claimed < share and (before := time.monotonic()) - began < seconds:
            found = claim()
            if found is None:
                refused += 1
            elif not found:
                break
            else:
                ended = time.monotonic()
                calls.append(ended - before)
                claimed += len(found)
        total += claimed
        return Turn(first, claimed, began, ended, calls, refused)

    return turn
