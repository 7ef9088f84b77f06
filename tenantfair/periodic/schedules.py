"""Computes the ticks of a schedule. All times are in UTC, and every process computes the same ones."""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_left
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from tenantfair.core.cron import NICKNAMES

INSTANT: Final = timedelta(microseconds=1)
_SECOND: Final = timedelta(seconds=1)
_HOUR: Final = timedelta(hours=1)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
# By cronsim's name of each field.
_ALLOWED: Final = {
    "minute": "0 to 59",
    "hour": "0 to 23",
    "day-of-month": "days that the month has",
    "month": "1 to 12",
    "day-of-week": "0 to 7",
}


class Schedule(ABC):
    """A series of ticks. `str()` of it identifies the series."""

    @abstractmethod
    def after(self, moment: datetime) -> datetime:
        """Return the first tick later than `moment`."""

    def first_from(self, moment: datetime) -> datetime:
        """Return the first tick at or after `moment`."""
        return self.after(moment - INSTANT)

    def carried_over(self, moment: datetime, zone: str) -> datetime | None:
        """Return when this schedule is as far as it was at `moment` in `zone`. None if zones don't matter."""
        return None

    def latest(self, start: datetime, end: datetime) -> datetime | None:
        """Return the last tick from `start` to `end`, both included, or None."""
        tick = self.first_from(start)
        if tick > end:
            return None
        # A bisection: after a long outage there are too many ticks to walk over.
        while self.after(tick) <= end:
            middle = tick + (end - tick) / 2
            if (later := self.after(middle)) <= end:
                tick = later
            else:
                end = middle
        return tick


@dataclass(frozen=True)
class Every(Schedule):
    """The multiples of an interval since 1970-01-01 00:00 UTC."""

    interval: timedelta

    def after(self, moment: datetime) -> datetime:
        return _EPOCH + ((moment - _EPOCH) // self.interval + 1) * self.interval

    def __str__(self) -> str:
        return f"every {self.interval.total_seconds()}"


@dataclass(frozen=True)
class Cron(Schedule):
    """The times that a cron expression names in a time zone. Raises `ValueError` for a bad expression."""

    expression: str
    zone: ZoneInfo

    def __post_init__(self) -> None:
        if self.expression.lstrip().startswith("@"):
            raise ValueError(f"the nicknames are {', '.join(NICKNAMES)}; for an interval, use 'every'")
        # cronsim also takes seconds as a sixth field, but then ignores daylight saving.
        if len(self.expression.split()) != 5:
            raise ValueError("it needs five fields: minute, hour, day of month, month and day of week")
        try:
            next(CronSim(self.expression, _EPOCH))
        except CronSimError as error:
            reason = str(error).lower()
            if allowed := _ALLOWED.get(reason.removeprefix("bad ")):
                reason += f". Use {allowed}, ranges from low to high, and steps of 1 or more"
            raise ValueError(reason) from None
        except StopIteration:
            raise ValueError("no date matches it") from None

    def after(self, moment: datetime) -> datetime:
        tick, before = self._next(moment, self.zone), moment - _HOUR
        old, new = self._offset(before), self._offset(tick)
        if self._follows_clocks and (new - old) % _HOUR:
            # cronsim steps by hours, and can pass a tick where the clocks move by less, as on Lord Howe.
            seconds = range((tick - before) // _SECOND)
            last = bisect_left(seconds, True, key=lambda n: self._offset(before + n * _SECOND) == new) - 1
            return min(tick, self._next(max(moment, before + last * _SECOND), timezone(new)))
        return tick

    def carried_over(self, moment: datetime, zone: str) -> datetime | None:
        if self._follows_clocks:
            return None
        return moment.astimezone(ZoneInfo(zone)).replace(tzinfo=self.zone).astimezone(UTC)

    @property
    def _follows_clocks(self) -> bool:
        """Whether it names no fixed times of day."""
        return any(field.startswith("*") for field in self.expression.split()[:2])

    def _offset(self, moment: datetime) -> timedelta:
        return moment.astimezone(self.zone).utcoffset() or timedelta(0)

    def _next(self, moment: datetime, zone: tzinfo) -> datetime:
        ticks = (tick.astimezone(UTC) for tick in CronSim(self.expression, moment.astimezone(zone)))
        # During the second pass of a repeated hour, cronsim starts with the ticks of the first pass.
        return next(tick for tick in ticks if tick > moment)

    def __str__(self) -> str:
        return f"{' '.join(self.expression.upper().split())} {self.zone.key}"
