"""What the reserve and the lenders of one command tell each other, in shared memory (internals/worker.md).

Nobody takes a lock, so a frozen process holds up no other. Times are those of `time.monotonic()`.
"""

from __future__ import annotations

import mmap
import os
from typing import Final, NamedTuple

# The number of the worker that has the reserved threads. The others count from 1.
RESERVE: Final = 0

_IS_IDLE, _STORED_AT, _TOKENS = range(3)
_NUMBER_BYTES: Final = 8
# From how long before a token is due, and until how long after, the reserve waits for a lender's claim.
_EARLY_SECONDS: Final = 0.005
_LATE_SECONDS: Final = 0.25
# The longest that a lender leaves a token to other commands. Its reserve must still be waiting afterwards.
LENDERS_PATIENCE: Final = 0.2


class ReserveState(NamedTuple):
    """Whether the reserve is up and has neither a run nor a claim, and when it last stored an outcome."""

    is_idle: bool
    stored_at: float


class ReserveBoard:
    """The board in a file, which is extended if necessary. In a new file, the reserve is not idle."""

    def __init__(self, descriptor: int, aliases: tuple[str, ...]) -> None:
        self._tokens = {alias: index for index, alias in enumerate(aliases, _TOKENS)}
        size = _NUMBER_BYTES * (_TOKENS + len(aliases))
        if os.fstat(descriptor).st_size < size:
            os.ftruncate(descriptor, size)
        self._numbers = memoryview(mmap.mmap(descriptor, size)).cast("d")

    def read(self) -> ReserveState:
        return ReserveState(bool(self._numbers[_IS_IDLE]), self._numbers[_STORED_AT])

    def write(self, state: ReserveState) -> None:
        """Publish the reserve's state. A reader that sees it idle also sees its last outcome."""
        self._numbers[_STORED_AT] = state.stored_at
        self._numbers[_IS_IDLE] = state.is_idle

    def expect_token(self, alias: str, due_at: float, *, asked_at: float) -> None:
        """Note that a lender has claimed at `asked_at`, and will again at `due_at`, with a thread to lend."""
        other = self._numbers[self._tokens[alias]]
        self._numbers[self._tokens[alias]] = min(due_at, other) if other > asked_at else due_at

    def is_lenders_turn(self, alias: str, now: float) -> bool:
        """Return whether a lender is about to claim for a token of a queue's rate."""
        return -_EARLY_SECONDS < now - self._numbers[self._tokens[alias]] < _LATE_SECONDS
