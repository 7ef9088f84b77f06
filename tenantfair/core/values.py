"""Checks the arguments that several operations share: ids, times, counts, priorities and queues."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Final, TypeVar
from uuid import UUID

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone

from tenantfair.compat import AnyTask, task_backends
from tenantfair.conf import get_settings
from tenantfair.conf.values import LEAVE_FIFO
from tenantfair.exceptions import ConfigurationError, InvalidRun
from tenantfair.utils.quantities import clock_problem, is_integer, read_seconds, shown

T = TypeVar("T")

# The latest `now() + delay` must stay before year 10000 whatever the database clock says.
MAX_DELAY: Final = timedelta(days=36_525)
_LABEL_BYTES: Final = 255
# The largest integer whose digits fit into a key.
_LARGEST_KEY: Final = 2**840 - 1
# The range of django.tasks.
_LOWEST_PRIORITY: Final = -100
_HIGHEST_PRIORITY: Final = 100


def run_id(value: object, *, what: str = "a run id") -> UUID:
    """Return a UUID, or parse its text. Raises `InvalidRun` for anything else."""
    if isinstance(value, UUID):
        return value
    if isinstance(value, str):
        try:
            return UUID(value)
        except ValueError:
            pass
    raise InvalidRun(f"{what} is a UUID, not {shown(value)}")


def delay(value: object, *, what: str) -> timedelta:
    """Return a timedelta, or text with a unit, of zero to 36,525 days. Raises `InvalidRun` for others."""
    checked = seconds(value, what=what, unit_required=True)
    return value if isinstance(value, timedelta) else timedelta(seconds=checked)


def unambiguous(value: T, *, what: str) -> T:
    """Return `value`, which may be a time or a duration. Raises `InvalidRun` for text that can be both."""
    if problem := clock_problem(value):
        raise InvalidRun(f"{what} {problem}")
    return value


def seconds(value: object, *, what: str, unit_required: bool = False) -> float:
    """Return a duration as seconds. Raises `InvalidRun` unless it is zero to 36,525 days."""
    try:
        return read_seconds(value, 0, MAX_DELAY.total_seconds(), unit_required=unit_required)
    except ValueError as error:
        raise InvalidRun(f"{what} {error}") from None


def moment(value: object, *, what: str) -> datetime:
    """Return a datetime in UTC. Raises `InvalidRun` if it is naive under USE_TZ or out of range."""
    if not isinstance(value, datetime):
        raise InvalidRun(f"{what} is a datetime, not {type(value).__name__}")
    if timezone.is_naive(value):
        if settings.USE_TZ:
            raise InvalidRun(f"{what} is an aware datetime while USE_TZ is on")
        value = timezone.make_aware(value)
    try:
        if not settings.USE_TZ:
            # The time will be read back in the project's zone, so it must be in years 1..9999 there too.
            value = value.astimezone(timezone.get_default_timezone())
        return value.astimezone(UTC)
    except OverflowError as error:
        raise InvalidRun(f"{what} lies between years 1 and 9999 in UTC and in the project's zone") from error


def due(value: object, *, what: str) -> tuple[datetime | None, timedelta | None]:
    """Split a time or a delay into (time, delay); both None when there is none.

    A delay is added to the database's clock, so it is right whatever the clock of this host says.
    """
    if value is None:
        return None, None
    if isinstance(value, timedelta | str):
        return None, delay(unambiguous(value, what=what), what=what)
    return moment(value, what=what), None


def count(value: object, *, what: str, low: int, high: int) -> int:
    """Return `value` as a plain integer. Raises `InvalidRun` unless it is an integer in `low`..`high`."""
    if not is_integer(value, low, high):
        raise InvalidRun(f"{what} is an integer in {low}..{high}, not {shown(value)}")
    return int(value)


def label(value: object, *, what: str) -> str:
    """Return `value` as a plain string. Raises `InvalidRun` unless it is printable text of 1..255 bytes."""
    if isinstance(value, str) and value.isprintable() and 1 <= len(value.encode()) <= _LABEL_BYTES:
        # As with a tenant id, an Enum's member is its value.
        return str.__str__(value)
    raise InvalidRun(f"{what} is a printable string of 1..{_LABEL_BYTES} bytes, not {shown(value)}")


def callback(value: T, *, what: str) -> T:
    if value is not None and not callable(value):
        raise InvalidRun(f"{what} is a callable, not {type(value).__name__}")
    return value


def supports_priorities() -> bool:
    """Return whether the configured engine orders runs by priority."""
    try:
        return get_settings().engine == "tenant_fair"
    except ConfigurationError:
        # Defining a task must not fail here: the system checks report invalid settings.
        return True


def validate_priority(value: object) -> int:
    """Return `value` as a plain integer; raise `InvalidRun` unless the engine can order by it."""
    if not is_integer(value, _LOWEST_PRIORITY, _HIGHEST_PRIORITY):
        raise InvalidRun(
            f"priority must be a whole number between {_LOWEST_PRIORITY} and {_HIGHEST_PRIORITY}."
            f" Got {shown(value)}."
        )
    if value and not supports_priorities():
        raise InvalidRun(
            f"the FIFO engine cannot order runs by priority: leave the priority at 0, or {LEAVE_FIFO}"
        )
    return int(value)


def task_priority(task: AnyTask) -> int:
    """Return the validated priority of `task`, which Django also lets be a whole float such as 5.0."""
    value: object = task.priority
    return validate_priority(int(value) if isinstance(value, float) and value.is_integer() else value)


def require_listed_queue(name: str, queues: Collection[str], alias: str) -> None:
    """Raise `InvalidRun` unless `queues`, those of the backend `alias`, allow the queue `name`."""
    if queues and name not in queues:
        raise InvalidRun(
            f"Queue {name!r} is not valid for backend. Correct the name, or set"
            f" TASKS[{alias!r}]['QUEUES'] = {[*sorted(map(queue_text, queues)), name]}"
        )


def listed_queues() -> set[str]:
    """Return the queues that the entries of TASKS name, without loading a backend."""
    lists = (entry.get("QUEUES", ["default"]) for entry in task_backends.settings.values())
    return {queue_text(name) for names in lists for name in names}


def queue_text(name: object) -> str:
    """Return a queue's name as a plain string. For a member of an Enum, that is its value."""
    return str.__str__(name) if isinstance(name, str) else str(name)


def queue_problem(name: str) -> str | None:
    """Return a sentence that lists the known queues, or None if a backend accepts runs for this one."""
    if get_settings().frameworks:
        return None  # another framework may send its tasks to any queue
    allowed = []
    for alias in task_backends:
        with suppress(ImproperlyConfigured):  # the system checks report a backend that cannot be loaded
            allowed.append(task_backends[alias].queues)
    # An empty QUEUES allows every name.
    if any(name in queues or not queues for queues in allowed):
        return None
    known = ", ".join(sorted(map(str, set().union(*allowed))))
    return f"queue {name!r} is not in the QUEUES of any backend in TASKS, which have: {known}"


def stored_key(value: object, what: str) -> str:
    """Return the key as it is stored: an integer or a UUID as its text."""
    if isinstance(value, UUID):
        return str(value)
    if is_integer(value, -_LARGEST_KEY, _LARGEST_KEY):
        return str(int(value))
    if not isinstance(value, str):
        raise InvalidRun(f"{what} is a string, an integer or a UUID, not this {type(value).__name__}")
    return label(value, what=what)
