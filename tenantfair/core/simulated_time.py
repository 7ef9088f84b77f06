"""The time that a test's `drain(now=...)` has reached, for what the running task enqueues."""

from __future__ import annotations

from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from typing import Final

# Set in the context of an attempt that starts ahead of the real clock.
start: Final[ContextVar[datetime | None]] = ContextVar("tenantfair_simulated_start", default=None)


def counted(when: tuple[datetime | None, timedelta | None]) -> tuple[datetime | None, timedelta | None]:
    """Turn a delay, as `values.due()` returns it, into a time if the clock is simulated."""
    _, delay = when
    return when if delay is None or (now := start.get()) is None else (now + delay, None)


def moved(moment: datetime | None) -> datetime | None:
    """Return a time that was computed from the real clock, as it would be by the simulated one."""
    return moment if moment is None or (now := start.get()) is None else now + (moment - datetime.now(UTC))
