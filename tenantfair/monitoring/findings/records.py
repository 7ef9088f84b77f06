"""The kinds of problems and warnings, their thresholds, and the record of one finding."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import KW_ONLY, dataclass, fields
from datetime import datetime, timedelta
from typing import Final, Literal, get_args

from tenantfair.core import values
from tenantfair.core.reasons import WaitsFor
from tenantfair.exceptions import InvalidOption, InvalidRun
from tenantfair.monitoring.loads import Wait
from tenantfair.monitoring.origins import Origin
from tenantfair.utils.quantities import shown

# The service fails. The gravest come first.
ProblemKind = Literal[
    "no_worker",
    "too_few_workers",
    "queue_unserved",
    "stalled",
    "queue_late",
    "long_wait",
    "expired_leases",
    "backlog",
    "too_many_failures",
    "failures_rising",
    "runs_failing",
    "runs_poisoned",
    "task_not_runnable",
    "retry_loop",
    "schedule_not_firing",
    "schedule_failing",
]
# Trouble that leaves the service working, or a state that may be intended.
WarningKind = Literal[
    "domain_paused",
    "queues_paused",
    "tasks_paused",
    "tenants_paused",
    "slow_run",
    "workers_behind",
    "long_at_cap",
    "runs_snoozing",
    "runs_expired",
    "quota_full",
    "old_batch",
    "listener_down",
    "workers_retiring",
    "workers_dying",
    "schedule_skipping",
    "schedule_unknown",
    "schedules_unchecked",
    "connections_scarce",
    "old_snapshot",
]
Kind = Literal[ProblemKind, WarningKind]
PROBLEM_KINDS: Final[tuple[Kind, ...]] = get_args(ProblemKind)
KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
# These problems are only warnings while the rest of the service works: see `Problem.is_contained`.
_CONTAINABLE: Final[tuple[Kind, ...]] = (
    "stalled",
    "queue_late",
    "runs_failing",
    "retry_loop",
    "schedule_not_firing",
    "schedule_failing",
)
WARNING_KINDS: Final[tuple[Kind, ...]] = _CONTAINABLE + get_args(WarningKind)

# The thresholds that are durations. The others are integers.
DURATIONS: Final = ("max_stall", "max_standstill", "max_wait", "max_run_time", "max_batch_age")

# Failures are judged over this many minutes.
RECENT_MINUTES: Final = 5


def known_kinds(kinds: object, option: str) -> tuple[str, ...]:
    """Return `kinds` as a tuple. Raises `InvalidOption` for `option` unless it is a list of kinds."""
    if isinstance(kinds, str) or not isinstance(kinds, Collection):
        raise InvalidOption(option, f"{option} is a list of names, not {shown(kinds)}")
    for kind in kinds:
        if kind not in KINDS:
            raise InvalidOption(option, f"{option}: a kind is one of {', '.join(KINDS)}, not {shown(kind)}")
    return tuple(kinds)


@dataclass(frozen=True, slots=True, kw_only=True)
class Thresholds:
    """What counts as a problem. None turns a check off."""

    # How long a tenant that could start a run may go without a start.
    max_stall: timedelta | None = timedelta(minutes=1)
    # How long tenants may wait behind runs of which none ends or reports progress.
    max_standstill: timedelta | None = timedelta(minutes=5)
    # How long a due run may wait if no limit explains it.
    max_wait: timedelta | None = None
    max_due: int | None = None
    min_workers: int | None = 1
    max_expired_leases: int | None = 0
    # Runs that failed in the recent minutes.
    max_failures: int | None = None
    # The factor by which the failure rate may rise.
    max_failure_rise: int | None = 2
    # How many of 100 finished runs may fail.
    max_failure_percent: int | None = 5
    # How long an attempt may run without a warning.
    max_run_time: timedelta | None = timedelta(minutes=30)
    # How long a batch may be open without a warning.
    max_batch_age: timedelta | None = timedelta(days=1)
    # The kinds that are problems even if only one tenant causes them.
    strict: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "strict", known_kinds(self.strict, "strict"))
        for field in (each for each in fields(self) if each.name != "strict"):
            value = getattr(self, field.name)
            kind = timedelta if field.name in DURATIONS else int
            if kind is timedelta and isinstance(value, str):
                try:
                    value = values.delay(value, what=field.name)
                except InvalidRun as error:
                    raise InvalidOption(field.name, str(error)) from None
                object.__setattr__(self, field.name, value)
            if value is not None and (type(value) is not kind or value < kind(0)):
                message = f"{field.name} is None or a non-negative {kind.__name__}, not {shown(value)}"
                raise InvalidOption(field.name, message)

    def is_strict(self, kind: Kind) -> bool:
        """Return whether `kind` is a problem even if only one tenant causes it."""
        return kind in self.strict


@dataclass(frozen=True, slots=True)
class Problem:
    """One finding. `value` and `threshold` are seconds for a wait or an age, and otherwise counts."""

    kind: Kind
    value: float
    threshold: float
    # In English, and without a tenant's name.
    message: str
    # The worst wait, which names the tenant and the queue.
    wait: Wait | None = None
    _: KW_ONLY
    # Whether `value` is only a lower bound.
    is_lower_bound: bool = False
    # The task that is affected most, and the class of its latest error or why its schedule does not fire.
    task_path: str = ""
    error: str = ""
    # The tenant, if the finding is about only one, or the one that a warning is mostly about.
    scope_key: str | None = None
    # The periodic task, the late queue or what is paused, the id of the batch, or what holds vacuum back.
    name: str = ""
    # The primary key of the slow run, or of the periodic task's row.
    pk: int | None = None
    # When the first counted run failed, or when the tick was due.
    since: datetime | None = None
    # The beginning of the pause, if the history has it.
    origin: Origin | None = None
    # When the last of the tenants' pauses ends, if each has an end.
    until: datetime | None = None
    # Whether it affects only one tenant or a few runs, or may be long work. That makes it a warning.
    is_contained: bool = False
    # The tenant whose long runs of `task_path` hold the threads or the shared cap that `wait` is for.
    held_by: str | None = None
    # The runs that the backlog gains in a minute, if it keeps growing.
    growth: float = 0
    # The runs that wait for the serial keys of the poisoned ones.
    behind: int = 0
    # Whether long runs hold most of the threads that `wait` is for.
    has_long_runs: bool = False
    # How many times as long as before the runs of `task_path` take, if that causes the backlog.
    slowdown: float = 0
    # Whether the database refuses writes, which explains missing workers and a stall.
    is_read_only: bool = False
    # The session whose open transaction locks the tenant of `wait`.
    locked_by: str = ""
    # What the server makes the work wait for, how many sessions wait, and the one that holds the lock.
    waits_for: WaitsFor | None = None
    waiting_sessions: int = 0
    lock_holder: str = ""
    # The alias whose server is full, if that is not the database of the runs.
    full_database: str = ""

    @property
    def is_warning(self) -> bool:
        """Whether the health check passes despite it."""
        return self.is_contained or self.kind not in PROBLEM_KINDS
