"""Parses and validates one periodic task. Entries of the settings and rows follow the same rules."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from difflib import get_close_matches
from functools import cache, lru_cache
from typing import Any, Final
from zoneinfo import ZoneInfo, available_timezones

from asgiref.sync import iscoroutinefunction
from django.conf import settings as django_settings
from django.utils.module_loading import import_string

from tenantfair import databases
from tenantfair.compat import AnyTask
from tenantfair.conf import get_settings
from tenantfair.core.cron import normal_form
from tenantfair.core.task_options import options_of, require_arguments_fit
from tenantfair.core.task_paths import UnknownTask, find_task
from tenantfair.exceptions import ConfigurationError, InvalidPayload, InvalidRun, InvalidTenant
from tenantfair.periodic.schedules import Cron, Every, Schedule
from tenantfair.runs.new import Columns, NewRun, Preparation, run_defaults
from tenantfair.tenants import TENANTLESS, Tenantless, validate_tenant
from tenantfair.utils.quantities import read_seconds, shown
from tenantfair.utils.spelling import suggestion

# A tick that is older than this when a worker finds it was missed.
GRACE: Final = timedelta(seconds=60)
# An expression that lists every minute, hour, day, month and day of week has 391.
LONGEST_CRON: Final = 500
_KEYS: Final = ("task", "cron", "every", "tenant", "tenants", "args", "kwargs", "timezone", "missed")
_LONGEST_NAME: Final = 200
_SHORTEST_INTERVAL: Final = 0.1
_LONGEST_INTERVAL: Final = 2**31 - 1


class InvalidEntry(ConfigurationError):
    """A periodic task cannot be fired as it is. `key` names the part that is wrong.

    A form shows `reason` to staff, so it never holds an error of the project's own code.
    """

    def __init__(self, key: str, problem: str, reason: str = "") -> None:
        super().__init__(f"{key!r} {problem}{reason and ': '}{reason}")
        self.reason = reason
        self.key = key


@dataclass(frozen=True, kw_only=True, slots=True)
class Entry:
    """One periodic task. `tenants` is the callable of a fan-out; without it, `tenant` gets the run."""

    task: AnyTask
    schedule: Schedule
    tenant: str | Tenantless
    tenants: Callable[[], Iterable[object]] | None
    args: Sequence[Any]
    kwargs: Mapping[str, Any]
    skips_missed: bool

    @property
    def database(self) -> str | None:
        """The alias that the task's backend names for its runs, if it names one."""
        return run_defaults(self.task).database

    def aliases(self) -> tuple[str, ...]:
        """Return the databases that keep ticks of this entry. Each enqueues for its own tenants only."""
        if self.database is not None:
            return (self.database,)
        aliases = databases.aliases()
        return aliases[:1] if self.tenants is None and self.tenant is TENANTLESS else aliases

    @property
    def has_key_function(self) -> bool:
        """Whether `run()` calls the project's code."""
        options = options_of(self.task)
        return options.unique_key is not None or options.serial_key is not None

    def skips(self, tick: datetime, seen_at: datetime) -> bool:
        """Return whether `tick` is skipped if no worker has looked between it and `seen_at`."""
        return self.skips_missed and seen_at - tick > GRACE

    def run(self, tick: datetime | None = None) -> Columns:
        """Return the run of `tenant` for `tick`, or raise `InvalidEntry`."""
        new = NewRun(task=self.task, args=self.args, kwargs=self.kwargs, tenant_id=self.tenant)
        try:
            # The row may be copied for other tenants, so it gets nothing of the caller's.
            return Preparation().columns(new, tick)._replace(metadata=None)
        except InvalidPayload as error:
            raise InvalidEntry("args", "and 'kwargs' do not fit the task", str(error)) from None
        except InvalidRun as error:
            raise InvalidEntry("task", f"cannot be enqueued: {error}") from None
        except (Exception, SystemExit) as error:  # the task's own key function
            raise InvalidEntry("args", f"and 'kwargs' are refused with {type(error).__name__}") from error


def read_named(name: object, raw: object) -> Entry:
    """Return one entry of `TENANTFAIR["PERIODIC"]`, or raise `InvalidEntry`."""
    if not isinstance(name, str) or not name.isprintable() or not 0 < len(name) <= _LONGEST_NAME:
        raise InvalidEntry("name", f"must be printable text of 1..{_LONGEST_NAME} characters")
    if not isinstance(raw, Mapping):
        raise InvalidEntry(name, f"must be a dictionary, not a {type(raw).__name__}")
    for key in raw:
        if key not in _KEYS:
            raise InvalidEntry(str(key), f"is not a key of an entry. {suggestion(key, _KEYS)}")
    return read(raw)


def read(raw: Mapping[str, Any]) -> Entry:
    """Return the entry that `raw` describes, or raise `InvalidEntry`.

    It imports the task and the callable, but calls neither. `Entry.run()` completes the checks.
    """
    if (missed := raw.get("missed", "once")) not in ("once", "skip"):
        raise InvalidEntry("missed", f"must be 'once' or 'skip', not {shown(missed)}")
    entry = Entry(
        schedule=read_schedule(raw),
        task=read_task(raw.get("task")),
        tenant=read_tenant(raw),
        tenants=_tenants(raw["tenants"]) if "tenants" in raw else None,
        args=() if raw.get("args") is None else raw["args"],
        kwargs={} if raw.get("kwargs") is None else raw["kwargs"],
        skips_missed=missed == "skip",
    )
    _check_arguments(entry)
    return entry


def read_schedule(raw: Mapping[str, Any]) -> Schedule:
    """Return the schedule that the keys `cron`, `every` and `timezone` describe."""
    cron, every, zone = raw.get("cron"), raw.get("every"), _zone(raw.get("timezone"))
    if (cron is None) == (every is None):
        raise InvalidEntry("cron", "or 'every' must be given, and not both")
    if every is not None:
        try:
            return Every(timedelta(seconds=read_seconds(every, _SHORTEST_INTERVAL, _LONGEST_INTERVAL)))
        except ValueError as error:
            raise InvalidEntry("every", str(error)) from None
    if not isinstance(cron, str):
        raise InvalidEntry("cron", f"must be text such as '0 6 * * *', not {shown(cron)}")
    if len(cron) > LONGEST_CRON:
        raise InvalidEntry("cron", f"must have at most {LONGEST_CRON} characters")
    try:
        return Cron(normal_form(cron), zone)
    except ValueError as error:
        raise InvalidEntry("cron", f"cannot be {cron!r}", str(error)) from None


def valid_schedule(raw: object) -> Schedule | None:
    """Return what `read_schedule()` does, or None for an invalid entry."""
    try:
        return read_schedule(raw) if isinstance(raw, Mapping) else None
    except InvalidEntry:
        return None


def read_task(path: object) -> AnyTask:
    """Return the task at `path`, if a worker may run it."""
    if not isinstance(path, str):
        raise InvalidEntry("task", f"must be the dotted path of a task, not a {type(path).__name__}")
    try:
        return find_task(path)
    except UnknownTask as error:
        raise InvalidEntry("task", f"names no task that a worker can run: {error.reason}") from error


def read_tenant(raw: Mapping[str, Any]) -> str | Tenantless:
    """Return the tenant that the key `tenant` names; None is the tenantless scope."""
    tenant = raw.get("tenant")
    is_named = tenant is not None and tenant is not TENANTLESS
    if not (settings := get_settings()).has_tenants:
        if is_named or "tenants" in raw:
            raise InvalidEntry(
                "tenant", f"and 'tenants' must be left out, because TENANT_MODE is {settings.tenant_mode!r}"
            )
    elif ("tenant" in raw) == ("tenants" in raw):
        hint = "'tenant': None asks for runs without a tenant"
        raise InvalidEntry("tenant", f"or 'tenants' must be given, and not both; {hint}")
    try:
        return validate_tenant(tenant) if is_named else TENANTLESS
    except InvalidTenant as error:
        raise InvalidEntry("tenant", f"is invalid: {error}") from None


def default_zone() -> str:
    """Return the zone of a cron expression that names none."""
    return django_settings.TIME_ZONE or "UTC"


def _zone(name: object) -> ZoneInfo:
    if isinstance(name, ZoneInfo):
        return name
    try:
        return ZoneInfo(default_zone() if name is None else name)  # type: ignore[arg-type]
    except (KeyError, OSError, TypeError, ValueError):
        problem = f"must name a zone such as 'Europe/Berlin', not {shown(name)}"
        raise InvalidEntry(
            "timezone", problem, _unknown_zone(name) if isinstance(name, str) else ""
        ) from None


@lru_cache(maxsize=256)
def _unknown_zone(name: str) -> str:
    """Return that no zone has this name, and which one it may mean."""
    typed = name[:100].strip().lower().replace(" ", "_")
    near = get_close_matches(typed, _zones(), n=1, cutoff=0.9)
    hint = f"Did you mean {_zones()[near[0]]!r}?" if near else "Use a region and a city, as in Europe/Berlin"
    return f"no time zone has this name. {hint}"


@cache
def _zones() -> dict[str, str]:
    """Return the zones of regions and UTC, by their names and their cities in lower case."""
    # Etc/GMT+2 is two hours behind UTC, which nobody means by GMT+2.
    zones = [zone for zone in sorted(available_timezones()) if "/" in zone and not zone.startswith("Etc/")]
    return {name.lower(): zone for zone in (*zones, "UTC") for name in (zone, zone.rpartition("/")[2])}


def _tenants(path: object) -> Callable[[], Iterable[object]]:
    if not isinstance(path, str):
        raise InvalidEntry("tenants", f"must be the dotted path of a callable, not a {type(path).__name__}")
    try:
        list_tenants: Callable[[], Iterable[object]] = import_string(path)
    except (Exception, SystemExit) as error:  # a module's body may raise anything
        raise InvalidEntry("tenants", f"cannot be imported: {error}") from error
    if not callable(list_tenants) or iscoroutinefunction(list_tenants):
        raise InvalidEntry("tenants", f"must name a synchronous callable, which {path!r} is not")
    return list_tenants


def _check_arguments(entry: Entry) -> None:
    if not isinstance(entry.args, (list, tuple)):
        raise InvalidEntry("args", f"must be a list, not a {type(entry.args).__name__}")
    if not isinstance(entry.kwargs, Mapping) or not all(isinstance(name, str) for name in entry.kwargs):
        raise InvalidEntry("kwargs", "must be a dictionary whose keys are strings")
    task = entry.task
    try:
        require_arguments_fit(task.func, task.takes_context + len(entry.args), tuple(entry.kwargs))
    except TypeError as error:
        raise InvalidEntry("args", "and 'kwargs' do not fit the task", str(error)) from None
