"""Reads and validates `settings.TENANTFAIR`.

`get_settings()` raises `ConfigurationError`, which names the key and the remedy. The system checks report the
same messages. Claims do not read the values that hold for a whole domain (caps, share, rate, lease, attempts)
from here: a starting worker writes them to the policy row, and claims read that row.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache, partial
from importlib.metadata import EntryPoint, entry_points
from typing import Any, Final, Literal, get_args

from django.apps import apps
from django.conf import settings as django_settings
from django.core.exceptions import FieldDoesNotExist
from django.db import DEFAULT_DB_ALIAS
from django.db.models import Field, Model

from tenantfair.exceptions import ConfigurationError, InvalidOption
from tenantfair.quantities import (
    HOUR,
    MAX_BURST,
    is_integer,
    parse_rate,
    rate_columns,
    read_seconds,
    shown,
)
from tenantfair.spelling import misspelt_keys, unknown_keys, without_effect

MAX_CAP = 2_147_483_647
SETTING = "TENANTFAIR"
MOST_PAYLOAD_BYTES = 64 * 1024 * 1024
# The remedy for whatever the FIFO engine refuses.
LEAVE_FIFO: Final = f'set {SETTING}["TENANT_MODE"] = "single", whose ENGINE is "tenant_fair"'
# The remedies for an enqueue that has no tenant to name.
WITHOUT_TENANT: Final = (
    "runs.TENANTLESS asks for a run without one, and a project without tenants sets"
    f' {SETTING}["TENANT_MODE"] = "single"'
)
_LONGEST_RETENTION = 36_525 * 86_400
# The keys whose default is "auto", which is their field's default with one exception each.
_AUTOMATIC: Final = frozenset({"KEEP_CONNECTIONS", "DRAIN_TIMEOUT"})
# The keys whose default another task framework can change. See `frameworks.py`.
_OF_POOL: Final = frozenset({"POOL", "CONCURRENCY"})
# The defaults of a project without tenants. It has no neighbour to protect, so only threads limit its runs.
_WITHOUT_TENANTS: Final = {
    "default_max_active_runs": MAX_CAP,
    "share": "starts",
    "reserve": None,
    "reserve_process": False,
}

TenantMode = Literal["required", "single", "none"]
# The FIFO engine is stored and reported as "legacy". The setting takes "fifo" too.
EngineName = Literal["tenant_fair", "legacy"]
Share = Literal["starts", "slots"]
Pool = Literal["threads", "processes"]
LeaseRecovery = Literal["automatic", "manual"]
ClaimCommits = Literal["synchronous", "asynchronous"]


@dataclass(frozen=True, kw_only=True, slots=True)
class Settings:
    """The validated contents of `settings.TENANTFAIR`. Durations are seconds and sizes are bytes."""

    tenant_mode: TenantMode = "required"
    engine: EngineName = "tenant_fair"
    default_max_active_runs: int = 100
    claim_commits: ClaimCommits = "synchronous"
    database: str = DEFAULT_DB_ALIAS
    databases: tuple[str, ...] | None = None
    database_for_tenant: str | None = None
    concurrency: int = 20
    pool: Pool = "threads"
    event_loop: bool = False
    event_loop_connections: int | None = None
    event_loop_sync_connections: int | None = 20
    keep_connections: bool = True
    poll_interval: float = 1.0
    lease_seconds: int = 60
    lease_recovery: LeaseRecovery = "automatic"
    heartbeat_interval: float | None = None
    max_attempts: int = 5
    retry_limit: int = 3
    drain_timeout: float = 25.0
    default_timeout: float | None = None
    stop_grace: float = 3.0
    cancel_grace: float = 60.0
    freeze_timeout: float = 60.0
    isolation_period: float = 600.0
    unique_key_timeout: float = 10.0
    max_payload_bytes: int = 16 * 1024 * 1024
    max_payload_depth: int = 64
    listen: bool = True
    listen_database: str | None = None
    log_tenants: bool = False
    metrics_by_task: bool = False
    queue_max_wait: dict[str, float] = field(default_factory=dict, hash=False)
    task_modules: tuple[str, ...] | None = None
    tenant_from_request: str | None = None
    tenant_model: str | None = None
    admin_schemas: tuple[str, ...] | None = None
    share: Share = "slots"
    reserve: int | Literal["auto", "small"] | None = "small"
    reserve_process: bool = True
    default_rate: str | None = None
    default_burst: int | None = None
    default_max_backlog: int | None = None
    queue_caps: dict[str, int] = field(default_factory=dict, hash=False)
    queue_rates: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    queue_limits: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    queue_turns: tuple[str, ...] = ()
    # As configured: `tenantfair.periodic` validates each entry by itself, so that a bad one stops no other.
    periodic: dict[str, Any] = field(default_factory=dict, hash=False)
    retention: dict[str, float] = field(default_factory=dict, hash=False)
    # By name, the options of each enabled framework, which validates them itself. See `frameworks.py`.
    frameworks: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    # The keys whose value is "auto".
    automatic: frozenset[str] = _AUTOMATIC
    # Those keys of the pool that the project has left out.
    unset: frozenset[str] = _OF_POOL

    @property
    def has_tenants(self) -> bool:
        """Whether runs have tenants. If not, all belong to the tenantless scope, and nothing shows it."""
        return self.tenant_mode == "required"

    @property
    def has_reserve(self) -> bool:
        """Whether workers keep threads for quiet tenants."""
        return self.has_tenants and self.share == "slots"

    @property
    def aliases(self) -> tuple[str, ...]:
        """The aliases that hold tenants, with `database` first."""
        return (self.database, *(alias for alias in self.databases or () if alias != self.database))

    @property
    def heartbeat_seconds(self) -> float:
        """How often a worker renews its leases: a quarter of the lease unless set."""
        return self.heartbeat_interval if self.heartbeat_interval is not None else self.lease_seconds / 4


@dataclass(frozen=True, slots=True)
class _Reading:
    """The raw settings, a private copy of them, and their validated form."""

    raw: object
    copy: object
    seen: str
    aliases: list[str]
    settings: Settings


_last: _Reading | None = None


def get_settings() -> Settings:
    """Return the current settings. Every call reads them again, so `override_settings` works.

    They are validated again only when they have changed, because each enqueue calls this several times.
    """
    global _last  # noqa: PLW0603 - replaced whole, so threads see an old or a new one
    raw, last = getattr(django_settings, SETTING, {}), _last
    aliases = list(django_settings.DATABASES)
    if last is not None and last.raw is raw and last.copy == raw and last.aliases == aliases:
        return last.settings
    # Another object is compared by repr and not by equality: True equals 1, and one of the two is refused.
    try:
        seen = repr(raw)
    except (ValueError, RecursionError):
        _validated(raw)  # names the key, unless the value is in a periodic entry
        raise ConfigurationError(f"{SETTING} holds a value that is too large") from None
    known = last is not None and last.seen == seen and last.aliases == aliases
    settings = last.settings if last is not None and known else _validated(raw)
    _last = _Reading(raw, deepcopy(raw), seen, aliases, settings)
    return settings


def ignored_keys() -> list[str]:
    """Return a warning for each key that has no effect. It may belong to another release."""
    raw = getattr(django_settings, SETTING, {})
    return without_effect(SETTING, raw, [*_RULES, *_framework_keys(raw)])


def tenant_model() -> tuple[type[Model], Field[Any, Any]] | None:
    """Return the model of TENANT_MODEL and its field with the tenant id. Raises `ConfigurationError`."""
    if (path := get_settings().tenant_model) is None:
        return None
    app_label, model_name, *rest = path.split(".")
    prefix = f"{SETTING}['TENANT_MODEL'] = {path!r}"
    try:
        model = apps.get_model(app_label, model_name)
        options = model._meta
        key = options.pk if rest in ([], ["pk"]) else options.get_field(rest[0])
    except (LookupError, FieldDoesNotExist) as error:
        raise ConfigurationError(f"{prefix}: {error}") from None
    if not isinstance(key, Field) or not key.concrete or key.many_to_many:
        raise ConfigurationError(f"{prefix}: the field {key.name!r} is not a column of the model")
    unique = [*options.unique_together, *(each.fields for each in options.total_unique_constraints)]
    if not key.unique and (key.name,) not in map(tuple, unique):
        raise ConfigurationError(f"{prefix}: the field {key.name!r} is not unique")
    return model, key


def is_queue_name(value: object) -> bool:
    """Return whether `value` is text that PostgreSQL can store as the name of a queue."""
    if not isinstance(value, str) or not value:
        return False
    return not any(char == "\0" or "\ud800" <= char <= "\udfff" for char in value)


def check_limited_name(name: str) -> None:
    """Raise `InvalidOption` if the name is too long for the key of a cursor, which would fail all claims."""
    if len(name.encode()) > (most := 2600):
        raise InvalidOption("queue", f"the name of a limited queue has at most {most} bytes: {shown(name)}")


def stored_queue_limit(cap: object = None, rate: object = None, burst: object = None) -> dict[str, Any]:
    """Return a queue's limit as the policy stores it; empty if it has none. Raises `InvalidOption`."""
    for name, value, most in (("cap", cap, MAX_CAP), ("burst", burst, MAX_BURST)):
        if value is not None and not is_integer(value, 1, most):
            raise InvalidOption(name, f"a {name} is an integer in 1..{most}, not {shown(value)}")
    if burst is not None and rate is None:
        raise InvalidOption("burst", "a burst needs a rate")
    limit = {"cap": cap, "burst": burst, **rate_columns(rate)}
    return {name: value for name, value in limit.items() if value is not None}


def stored_queue_rate(value: object) -> dict[str, Any]:
    """Return a rate, or a dictionary with a rate and a burst, as it is stored. Raises `InvalidOption`."""
    given = value if isinstance(value, Mapping) else {"rate": value}
    if unknown := unknown_keys(given, ("rate", "burst")):
        raise InvalidOption("queue_rates", unknown)
    if (burst := given.get("burst")) is not None and not is_integer(burst, 1, MAX_BURST):
        raise InvalidOption("burst", f"a burst is an integer in 1..{MAX_BURST}, not {shown(burst)}")
    stored = {"burst": burst and int(burst), **rate_columns(given.get("rate"))}
    return {name: part for name, part in stored.items() if part is not None}


@cache
def installed_frameworks() -> dict[str, EntryPoint]:
    """Return the entry points of other task frameworks, by name."""
    return {entry.name: entry for entry in entry_points(group="tenantfair.frameworks")}


def early_hooks() -> list[EntryPoint]:
    """Return the functions that the enabled frameworks want called before any app is ready."""
    if not (others := set(getattr(django_settings, SETTING, {})) - _RULES.keys()):
        return []
    return [hook for hook in entry_points(group="tenantfair.frameworks.early") if hook.name.upper() in others]


def _framework_keys(raw: Mapping[Any, Any]) -> list[str]:
    """Return the keys of the frameworks. Entry points are slow to read, so only an unknown key does so."""
    return [name.upper() for name in installed_frameworks()] if raw.keys() - _RULES.keys() else []


def _validated(raw: object) -> Settings:
    if not isinstance(raw, dict):
        raise ConfigurationError(f"{SETTING} must be a dictionary, not {shown(raw)}")
    frameworks = _framework_keys(raw)
    if misspelt := misspelt_keys(raw, [*_RULES, *frameworks]):
        raise ConfigurationError(f"{SETTING}: {misspelt}")
    automatic = frozenset(key for key in _AUTOMATIC if raw.get(key, "auto") == "auto")
    values = {
        key.lower(): rule(key, raw[key])
        for key, rule in _RULES.items()
        if key in raw and key not in automatic and not (raw[key] is None and key in _OPTIONAL)
    }
    values["frameworks"] = {
        key.lower(): _options(key, raw[key]) for key in frameworks if raw.get(key) is not None
    }
    if values.get("tenant_mode") == "none":
        values.setdefault("engine", "legacy")
    if values.get("tenant_mode", "required") != "required":
        values = _WITHOUT_TENANTS | values
    if (aliases := values.get("databases")) and DEFAULT_DB_ALIAS not in aliases:
        values.setdefault("database", aliases[0])
    settings = Settings(automatic=automatic, unset=_OF_POOL.difference(raw), **values)
    _check_combination(settings)
    return settings


def _check_combination(settings: Settings) -> None:
    """Raise `ConfigurationError` if values that are valid by themselves contradict each other."""
    if settings.engine == "legacy":
        if settings.has_tenants:
            raise ConfigurationError(
                f"{SETTING}['ENGINE']: FIFO knows no tenants, so TENANT_MODE 'required' needs 'tenant_fair'"
            )
        queues = ("QUEUE_CAPS", "QUEUE_RATES", "QUEUE_LIMITS", "QUEUE_TURNS")
        for key in ("SHARE", "DEFAULT_RATE", "DEFAULT_BURST", *queues):
            if getattr(settings, key.lower()) not in (None, {}, (), "starts"):
                raise ConfigurationError(
                    f"{SETTING}[{key!r}] has no effect with the FIFO engine. Remove it, or {LEAVE_FIFO}"
                )
    if settings.pool == "processes" and settings.event_loop:
        raise ConfigurationError(
            f"{SETTING}['EVENT_LOOP'] cannot be combined with POOL 'processes'. Remove it, and start a"
            " separate worker with --event-loop"
        )
    if settings.databases is None and settings.database_for_tenant is not None:
        raise ConfigurationError(
            f"{SETTING}['DATABASE_FOR_TENANT'] needs {SETTING}['DATABASES'], a list of aliases"
        )
    if settings.databases is not None and settings.database not in settings.databases:
        raise ConfigurationError(
            f"{SETTING}['DATABASE'] = {settings.database!r} must be in {SETTING}['DATABASES']"
        )
    if settings.heartbeat_seconds * 3 >= settings.lease_seconds:
        raise ConfigurationError(
            f"{SETTING}['LEASE_SECONDS'] = {settings.lease_seconds} must be more than three heartbeats"
            f" ({settings.heartbeat_seconds:g} s each)"
        )


# A rule takes a key and its value. It returns the value as `Settings` holds it, or raises.


def _refused(key: str, wanted: str, value: object, if_text: str = "") -> ConfigurationError:
    """Return the error for a wrong value. Text often comes from the environment, so it gets a remedy."""
    remedy = f". This is text; {if_text}" if if_text and isinstance(value, str) else ""
    return ConfigurationError(f"{SETTING}[{key!r}] must be {wanted}, not {shown(value)}{remedy}")


def _integer(low: int, high: int, key: str, value: object) -> int:
    if not is_integer(value, low, high):
        wanted = f"an integer{' (an int, not a float)' if isinstance(value, float) else ''} in {low}..{high}"
        raise _refused(key, wanted, value, "convert it with int(), or leave the key out if it is empty")
    return value


def _integer_or_none(low: int, high: int, key: str, value: object) -> int | None:
    return None if value is None else _integer(low, high, key, value)


def _seconds(low: float, high: float, key: str, value: object) -> float:
    try:
        return read_seconds(value, low, high)
    except ValueError as error:
        raise ConfigurationError(f"{SETTING}[{key!r}] {error}") from None


def _reserve(key: str, value: object) -> object:
    if value not in ("auto", "small", None) and not is_integer(value, 0, 999):
        raise _refused(key, 'an integer in 0..999, "small", or "auto"', value, "convert a number with int()")
    return value


def _lease(key: str, value: object) -> int:
    if not isinstance(value, timedelta | str):
        return _integer(1, 86_400, key, value)
    if not (seconds := _seconds(1, 86_400, key, value)).is_integer():
        raise _refused(key, "whole seconds", value)
    return int(seconds)


def _choice(literal: object, key: str, value: object) -> object:
    if value not in get_args(literal):
        raise _refused(key, f"one of {', '.join(get_args(literal))}", value)
    return value


def _engine(key: str, value: object) -> str:
    if value not in ("fifo", *get_args(EngineName)):
        raise _refused(key, "one of tenant_fair, fifo", value)
    return "tenant_fair" if value == "tenant_fair" else "legacy"


def _boolean(key: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise _refused(key, "True or False", value, 'compare it, as in text.lower() == "true"')
    return value


def _path(key: str, value: object) -> str:
    if not isinstance(value, str):
        raise _refused(key, "a dotted path", value)
    return value


def _model(key: str, value: object) -> str:
    if not isinstance(value, str) or not re.fullmatch(r"\w+(\.\w+){1,2}", value):
        raise _refused(key, 'text such as "crm.Organization" or "crm.Organization.slug"', value)
    return value


def _names(kind: str, key: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list | tuple) or not all(isinstance(name, str) for name in value):
        raise _refused(key, f"a list of {kind} names", value, 'make a list of it with text.split(",")')
    return tuple(value)


def _alias(key: str, value: object) -> str:
    if not isinstance(value, str) or value not in django_settings.DATABASES:
        raise ConfigurationError(f"{SETTING}[{key!r}] must name a key of DATABASES, not {shown(value)}")
    return value


def _aliases(key: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list | tuple) or not value:
        raise _refused(key, "a list of aliases", value, 'make a list of it with text.split(",")')
    aliases = tuple(_alias(key, alias) for alias in value)
    if len(set(aliases)) < len(aliases):
        raise ConfigurationError(f"{SETTING}[{key!r}] names an alias twice: {shown(value)}")
    return aliases


def _rate(key: str, value: object) -> str:
    try:
        return parse_rate(value).text
    except InvalidOption as error:
        raise ConfigurationError(f"{SETTING}[{key!r}]: {error}") from None


def _queue_caps(key: str, value: object) -> dict[str, int]:
    if not isinstance(value, Mapping) or not all(map(is_queue_name, value)):
        wanted = 'a dictionary of queue names and caps, such as {"imports": 3}'
        raise _refused(key, wanted, value, "convert it with json.loads()")
    for queue, cap in value.items():
        if not is_integer(cap, 1, MAX_CAP):
            wanted = f"an integer in 1..{MAX_CAP} for the queue {queue!r}"
            raise _refused(key, wanted, cap, "convert it with int()")
    return dict(value)


def _queue_rates(key: str, value: object) -> dict[str, dict[str, Any]]:
    if not isinstance(value, Mapping) or not all(map(is_queue_name, value)):
        wanted = 'a dictionary of queue names and rates, such as {"sync": "60/m"}'
        raise _refused(key, wanted, value, "convert it with json.loads()")
    rates = {}
    for queue, rate in value.items():
        try:
            rates[queue] = stored_queue_rate(rate)
            parse_rate(rates[queue].get("rate"))  # only an override may leave it out
        except InvalidOption as error:
            raise ConfigurationError(f"{SETTING}[{key!r}][{queue!r}]: {error}") from None
    return rates


def _queue_limits(key: str, value: object) -> dict[str, dict[str, Any]]:
    if not isinstance(value, Mapping) or not all(
        is_queue_name(queue) and isinstance(limit, Mapping) for queue, limit in value.items()
    ):
        wanted = 'a dictionary of queue names and limits, such as {"llm": {"cap": 20, "rate": "500/m"}}'
        raise _refused(key, wanted, value, "convert it with json.loads()")
    limits = {}
    for queue, limit in value.items():
        if unknown := unknown_keys(limit, ("cap", "rate", "burst")):
            raise ConfigurationError(f"{SETTING}[{key!r}][{queue!r}]: {unknown}")
        try:
            check_limited_name(queue)
            limits[queue] = stored_queue_limit(**limit)
        except InvalidOption as error:
            raise ConfigurationError(f"{SETTING}[{key!r}][{queue!r}]: {error}") from None
    return {queue: limit for queue, limit in limits.items() if limit}


def _queue_turns(key: str, value: object) -> tuple[str, ...]:
    names = _names("queue", key, value)
    if not all(map(is_queue_name, names)):
        raise _refused(key, "a list of queue names", value)
    try:
        for name in names:
            check_limited_name(name)
    except InvalidOption as error:
        raise ConfigurationError(f"{SETTING}[{key!r}]: {error}") from None
    return tuple(sorted(set(names)))


def _queue_max_wait(key: str, value: object) -> dict[str, float]:
    if not isinstance(value, Mapping) or not all(map(is_queue_name, value)):
        wanted = 'a dictionary of queue names and durations, such as {"default": "1m"}'
        raise _refused(key, wanted, value, "convert it with json.loads()")
    waits = {}
    for queue, wait in value.items():
        try:
            waits[queue] = read_seconds(wait, 1, 31_536_000)
        except ValueError as error:
            raise ConfigurationError(f"{SETTING}[{key!r}][{queue!r}] {error}") from None
    return waits


def _periodic(key: str, value: object) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        # The message leaves the value out, because it holds the arguments of tasks.
        raise ConfigurationError(
            f"{SETTING}[{key!r}] must be a dictionary of names and entries, not a {type(value).__name__}"
        )
    return dict(value)


def _options(key: str, value: object) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        raise _refused(key, "a dictionary", value)
    return dict(value)


def _retention(key: str, value: object) -> dict[str, float]:
    if not isinstance(value, Mapping):
        wanted = "a dictionary with an age for any of 'completed', 'failed' and 'cancelled'"
        raise _refused(key, wanted, value, "convert it with json.loads()")
    if unknown := unknown_keys(value, ("completed", "failed", "cancelled")):
        raise ConfigurationError(f"{SETTING}[{key!r}]: {unknown}")
    return {state: _age(key, state, age) for state, age in value.items() if age is not None}


def _age(key: str, state: str, value: object) -> float:
    # A wrong guess deletes runs. So text needs a unit, and what may mean days or months is refused.
    is_small = isinstance(value, int | float) and 0 < value < HOUR
    if is_small or (isinstance(value, str) and re.fullmatch(r"[1-9][0-9.]*\s*m", value.strip())):
        raise ConfigurationError(
            f"{SETTING}[{key!r}][{state!r}] = {value!r} needs a clear unit, as in '90d', '30min' or '90s'"
        )
    try:
        return read_seconds(value, 0, _LONGEST_RETENTION, unit_required=isinstance(value, str))
    except ValueError as error:
        raise ConfigurationError(f"{SETTING}[{key!r}][{state!r}] {error}") from None


_RULES: Final[dict[str, Callable[[str, object], Any]]] = {
    "TENANT_MODE": partial(_choice, TenantMode),
    "ENGINE": _engine,
    "CLAIM_COMMITS": partial(_choice, ClaimCommits),
    "LEASE_RECOVERY": partial(_choice, LeaseRecovery),
    "SHARE": partial(_choice, Share),
    "POOL": partial(_choice, Pool),
    "DEFAULT_MAX_ACTIVE_RUNS": partial(_integer, 1, MAX_CAP),
    "DEFAULT_RATE": _rate,
    "DEFAULT_BURST": partial(_integer, 1, MAX_BURST),
    "DEFAULT_MAX_BACKLOG": partial(_integer, 1, MAX_CAP),
    "QUEUE_CAPS": _queue_caps,
    "QUEUE_RATES": _queue_rates,
    "QUEUE_LIMITS": _queue_limits,
    "QUEUE_TURNS": _queue_turns,
    "CONCURRENCY": partial(_integer, 1, 1000),
    "RESERVE": _reserve,
    "RESERVE_PROCESS": _boolean,
    "LEASE_SECONDS": _lease,
    "MAX_ATTEMPTS": partial(_integer, 1, 32_767),
    "RETRY_LIMIT": partial(_integer, 0, 32_767),
    "MAX_PAYLOAD_BYTES": partial(_integer, 2, MOST_PAYLOAD_BYTES),
    "MAX_PAYLOAD_DEPTH": partial(_integer, 1, 256),
    "DEFAULT_TIMEOUT": partial(_seconds, 0.001, 31_536_000),
    "POLL_INTERVAL": partial(_seconds, 0.01, 3600.0),
    "DRAIN_TIMEOUT": partial(_seconds, 0.0, 86_400.0),
    "STOP_GRACE": partial(_seconds, 0.1, 86_400.0),
    "CANCEL_GRACE": partial(_seconds, 0.0, 86_400.0),
    "FREEZE_TIMEOUT": partial(_seconds, 1.0, 31_536_000),
    "ISOLATION_PERIOD": partial(_seconds, 0.0, 31_536_000),
    "UNIQUE_KEY_TIMEOUT": partial(_seconds, 0.001, 86_400.0),
    "HEARTBEAT_INTERVAL": partial(_seconds, 0.01, 28_800.0),
    "DATABASE": _alias,
    "DATABASES": _aliases,
    "DATABASE_FOR_TENANT": _path,
    "EVENT_LOOP": _boolean,
    "EVENT_LOOP_CONNECTIONS": partial(_integer, 1, 10_000),
    "EVENT_LOOP_SYNC_CONNECTIONS": partial(_integer_or_none, 1, 10_000),
    "KEEP_CONNECTIONS": _boolean,
    "LISTEN": _boolean,
    "LISTEN_DATABASE": _alias,
    "LOG_TENANTS": _boolean,
    "METRICS_BY_TASK": _boolean,
    "QUEUE_MAX_WAIT": _queue_max_wait,
    "TASK_MODULES": partial(_names, "module"),
    "TENANT_FROM_REQUEST": _path,
    "TENANT_MODEL": _model,
    "ADMIN_SCHEMAS": partial(_names, "schema"),
    "PERIODIC": _periodic,
    "RETENTION": _retention,
}
# The keys for which None means "not set": the cap, and those whose default is None or empty.
_OPTIONAL: Final = {
    "DEFAULT_MAX_ACTIVE_RUNS",
    *(key for key in _RULES if getattr(Settings(), key.lower()) in (None, {}, ())),
}
