"""Decides when a dispatcher polls (decision 0022). Times are seconds, and the caller reads the clock.

A poll follows the last one after the poll interval, less its jitter. It comes sooner on request, as for a
freed thread, and after a *wake-up*: a notification, or the due time of a scheduled run or a token. After a
failure it backs off, for the poll interval at most.

A notification causes two polls, because its sender keeps silent about the next few commits.

All workers get the same wake-ups, so a worker *hesitates* before it answers one. Among rivals that takes up
to 20 ms for each of them, so that the first answers after about 20 ms in a fleet of any size. The worker that
its last wake-up has brought work goes first, but less so the busier it is. Without rivals, only a worker that
has lost a race hesitates, and only after a notification.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from tenantfair.db.wakeups import SPACING_SECONDS
from tenantfair.utils.jitter import jittered
from tenantfair.worker.waiting import backoff

# How long a worker leaves new work to each of the others.
STEP_SECONDS: Final = 0.02
# How long after a filled call more work is expected.
MORE_SECONDS: Final = 0.25
# A rate loses the time by which a poll is late. So a timer's step is at most this part of the wait for it.
_TIMER_PART: Final = 0.05
_LONGEST_BACKOFF: Final = 10.0


class Standing(NamedTuple):
    """How many other workers get a worker's wake-ups, and which part of its own threads is busy."""

    rivals: int = 0
    load: float = 0.0


class PollSchedule:
    """The time of one dispatcher's next poll, from what it is told about the earlier ones."""

    def __init__(self, interval: float) -> None:
        self._interval = interval
        # When the next poll may begin if one is requested, and when it begins anyway.
        self.earliest = self.latest = 0.0
        # When the next scheduled run or token is due, and until when more work is expected at once.
        self.due_at = math.inf
        self.more_until = 0.0
        # When the next poll for a notification is due.
        self.again_at = math.inf
        self._timer_step = 0.0
        # Which part of the longest hesitation is taken. It is drawn for each poll.
        self._chance = jittered(1.0, spread=1)
        # The hesitation without rivals.
        self._after_loss = 0.0
        # Whether this poll follows a notification or any wake-up, and whether the last such one found work.
        self._is_notified = self._was_notified_of_work = False
        self._is_woken = self._was_woken_for_work = False

    def note_notification(self, notified_at: float, standing: Standing) -> None:
        """Answer a notification after a hesitation. Further ones do not put that poll off."""
        hesitation = self._hesitation(standing, STEP_SECONDS) if standing.rivals else self._after_loss
        self.again_at = min(self.again_at, notified_at + hesitation)

    def next_at(self, now: float, *, is_requested: bool) -> float:
        return min(max(now if is_requested else self.again_at, self.earliest), self.latest)

    def take_requests(self, now: float, notified_at: float | None) -> None:
        """Let the poll that begins `now` answer all wake-ups so far."""
        self._is_notified = notified_at is not None
        self._is_woken = self._is_notified or now >= self.due_at
        self._chance = jittered(1.0, spread=1)
        if notified_at is not None:
            self.again_at = notified_at + SPACING_SECONDS
        if now >= self.again_at:
            self.again_at = math.inf

    @property
    def checks_first(self) -> bool:
        """Whether this poll begins with the idle check: not while notifications bring this worker work."""
        return not (self._is_notified and self._was_notified_of_work)

    def restart(self, now: float) -> None:
        """Poll again within the interval, or earlier on request."""
        self.earliest, self.latest = 0.0, now + jittered(self._interval)

    def expect_work_in(self, seconds: float | None, since: float) -> None:
        """Set the timer for the next scheduled run or token. None means that there is none."""
        self.due_at = math.inf if seconds is None else since + seconds
        self._timer_step = min(STEP_SECONDS, _TIMER_PART * (seconds or 0.0))

    def try_again_at(self, moment: float) -> None:
        """Poll again at `moment`, without a hesitation."""
        self.latest = self.due_at = moment
        self._timer_step = 0.0

    def note_claim(self, now: float, *, was_granted: bool, is_filled: bool, has_lost: bool) -> None:
        """Take a claim's result. `has_lost` says that another worker took the work that the check saw."""
        self.more_until = now + MORE_SECONDS if is_filled else 0.0
        if was_granted:
            self._after_loss = 0.0
        elif has_lost:
            self._after_loss = jittered(STEP_SECONDS, spread=1)

    def end_poll(self, standing: Standing, *, was_granted: bool, patience: float = math.inf) -> None:
        """Take a poll's result, and answer the timer after a hesitation of at most `patience`."""
        if self._is_notified:
            self._was_notified_of_work = was_granted
        if self._is_woken:
            self._was_woken_for_work = was_granted
        hesitation = self._hesitation(standing, self._timer_step, patience)
        self.latest = min(self.latest, self.due_at + hesitation)

    def back_off(self, now: float, failures: int) -> None:
        """Wait longer after each failure in a row, up to the interval. Requests do not shorten the wait."""
        self.earliest = self.latest = now + backoff(failures, longest=min(self._interval, _LONGEST_BACKOFF))

    def _hesitation(self, standing: Standing, step: float, patience: float = math.inf) -> float:
        longest = min(step * standing.rivals, self._interval, patience)
        # If the last winner always went first, it would take all long runs.
        return self._chance * longest * (standing.load if self._was_woken_for_work else 1.0)
