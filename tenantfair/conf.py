"""`settings.TENANTFAIR`, read late and validated in one place.

`get_settings()` raises `ConfigurationError` naming the key and the remedy; `tenantfair.checks` turns the
same messages into system checks. Values that hold for the whole domain (caps, share, rate, lease, attempts)
are only *asked for* here: a worker start writes them to the policy row, and the row is what claims obey.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, field, fields
from datetime import timedelta
from typing import Any, Literal

from django.conf import settings as django_settings
from django.db import DEFAULT_DB_ALIAS

from tenantfair.exceptions import ConfigurationError, InvalidOption
from tenantfair.quantities import MAX_BURST, RATE_FORM, parse_rate

MAX_CAP = 2_147_483_647
SETTING = "TENANTFAIR"
_LONGEST_RETENTION = 36_525 * 86_400

TenantMode = Literal["required", "none"]
EngineName = Literal["tenant_fair", "legacy"]
Share = Literal["starts", "slots"]
LeaseRecovery = Literal["automatic", "manual"]
ClaimCommits = Literal["synchronous", "asynchronous"]


@dataclass(frozen=True, kw_only=True, slots=True)
class Settings:
    """The validated contents of `settings.TENANTFAIR`. Durations are seconds and sizes are bytes."""

    tenant_mode: TenantMode = "required"
    engine: EngineName = "tenant_fair"
    default_max_active_runs: int | None = None
    claim_commits: ClaimCommits = "synchronous"
    database: str = DEFAULT_DB_ALIAS
    databases: tuple[str, ...] | None = None
    database_for_tenant: str | None = None
    concurrency: int = 10
    poll_interval: float = 1.0
    lease_seconds: int = 60
    lease_recovery: LeaseRecovery = "automatic"
    heartbeat_interval: float | None = None
    max_attempts: int = 5
    retry_limit: int = 3
    drain_timeout: float = 25.0
    default_timeout: float | None = None
    stop_grace: float = 3.0
    max_payload_bytes: int = 256 * 1024
    max_payload_depth: int = 64
    listen: bool = True
    listen_database: str | None = None
    log_tenants: bool = False
    task_modules: tuple[str, ...] | None = None
    tenant_from_request: str | None = None
    share: Share = "starts"
    default_rate: str | None = None
    default_burst: int | None = None
    queue_caps: dict[str, int] = field(default_factory=dict, hash=False)
    # As configured: `tenantfair.periodic` validates each entry by itself, so that a bad one stops no other.
    periodic: dict[str, Any] = field(default_factory=dict, hash=False)
    retention: dict[str, float] = field(default_factory=dict, hash=False)

    @property
    def aliases(self) -> tuple[str, ...]:
        """The aliases that hold tenants, with `database` first."""
        return (self.database, *(alias for alias in self.databases or () if alias != self.database))

    @property
    def heartbeat_seconds(self) -> float:
        """How often a worker renews its leases: a quarter of the lease unless set."""
        return self.heartbeat_interval if self.heartbeat_interval is not None else self.lease_seconds / 4


def _refused(name: str, wanted: str, value: object, if_text: str) -> ConfigurationError:
    """Return the error for a wrong value. Text often comes from the environment, so it gets a remedy."""
    remedy = f". This is text; {if_text}" if isinstance(value, str) else ""
    return ConfigurationError(f"{SETTING}[{name!r}] must be {wanted}, not {value!r}{remedy}")


def _integer(name: str, value: object, low: int, high: int) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not low <= value <= high:
        wanted = f"an integer{' (an int, not a float)' if isinstance(value, float) else ''} in {low}..{high}"
        raise _refused(name, wanted, value, "convert it with int(), or leave the key out if it is empty")
    return value


def _seconds(name: str, value: object, low: float, high: float) -> float:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)) or not low <= seconds <= high:
        wanted = f"a number of seconds in {low}..{high}"
        raise _refused(name, wanted, value, "convert it with float(), or give a timedelta")
    return float(seconds)


def _choice(name: str, value: object, choices: tuple[str, ...]) -> Any:
    if value not in choices:
        raise ConfigurationError(f"{SETTING}[{name!r}] must be one of {', '.join(choices)}, not {value!r}")
    return value


def _alias(name: str, value: object) -> str:
    if not isinstance(value, str) or value not in django_settings.DATABASES:
        raise ConfigurationError(f"{SETTING}[{name!r}] must name a key of DATABASES, not {value!r}")
    return value


def _databases(values: dict[str, Any]) -> None:
    """Validate DATABASES and DATABASE_FOR_TENANT in `values`, and choose DATABASE among them."""
    listed, path = values.pop("databases", None), values.get("database_for_tenant")
    if path is not None and not isinstance(path, str):
        raise ConfigurationError(f"{SETTING}['DATABASE_FOR_TENANT'] must be a dotted path, not {path!r}")
    if listed is None:
        if path is not None:
            raise ConfigurationError(
                f"{SETTING}['DATABASE_FOR_TENANT'] needs {SETTING}['DATABASES'], a list of aliases"
            )
        return
    if not isinstance(listed, (list, tuple)) or not listed:
        raise _refused("DATABASES", "a list of aliases", listed, 'make a list of it with text.split(",")')
    aliases = values["databases"] = tuple(_alias("DATABASES", alias) for alias in listed)
    if len(set(aliases)) < len(aliases):
        raise ConfigurationError(f"{SETTING}['DATABASES'] names an alias twice: {listed!r}")
    first = values.setdefault("database", DEFAULT_DB_ALIAS if DEFAULT_DB_ALIAS in aliases else aliases[0])
    if first not in aliases:
        raise ConfigurationError(f"{SETTING}['DATABASE'] = {first!r} must be in {SETTING}['DATABASES']")


def _boolean(name: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise _refused(name, "True or False", value, 'compare it, as in text.lower() == "true"')
    return value


def _modules(name: str, value: object) -> tuple[str, ...]:
    if (
        isinstance(value, str)
        or not isinstance(value, (list, tuple))
        or not all(isinstance(v, str) for v in value)
    ):
        raise _refused(name, "a list of module names", value, 'make a list of it with text.split(",")')
    return tuple(value)


def is_queue_name(value: object) -> bool:
    """Return whether `value` is text that PostgreSQL can store as the name of a queue."""
    if not isinstance(value, str) or not value:
        return False
    return not any(char == "\0" or "\ud800" <= char <= "\udfff" for char in value)


def _queue_caps(value: object) -> dict[str, int]:
    if not isinstance(value, Mapping) or not all(map(is_queue_name, value)):
        wanted = 'a dictionary of queue names and caps, such as {"imports": 3}'
        raise _refused("QUEUE_CAPS", wanted, value, "convert it with json.loads()")
    for queue, cap in value.items():
        if isinstance(cap, bool) or not isinstance(cap, int) or not 1 <= cap <= MAX_CAP:
            wanted = f"an integer in 1..{MAX_CAP} for the queue {queue!r}"
            raise _refused("QUEUE_CAPS", wanted, cap, "convert it with int()")
    return dict(value)


def _periodic(value: object) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        # Without the value, which holds the arguments of tasks.
        raise ConfigurationError(
            f"{SETTING}['PERIODIC'] must be a dictionary of names and entries, not a {type(value).__name__}"
        )
    return dict(value)


def _retention(value: object) -> dict[str, float]:
    if not isinstance(value, Mapping) or not value.keys() <= {"completed", "failed", "cancelled"}:
        wanted = "a dictionary with an age for any of 'completed', 'failed' and 'cancelled'"
        raise _refused("RETENTION", wanted, value, "convert it with json.loads()")
    return {
        state: _seconds("RETENTION", age, 0, _LONGEST_RETENTION)
        for state, age in value.items()
        if age is not None
    }


def _scheduling(values: dict[str, Any]) -> dict[str, Any]:
    """Take the scheduling settings out of `values`, and return those that differ from their defaults."""
    found: dict[str, Any] = {}
    if _choice("SHARE", values.pop("share", "starts"), ("starts", "slots")) == "slots":
        found["share"] = "slots"
    if (rate := values.pop("default_rate", None)) is not None:
        try:
            found["default_rate"] = parse_rate(rate).text
        except InvalidOption:
            raise ConfigurationError(f"{SETTING}['DEFAULT_RATE'] must be {RATE_FORM}, not {rate!r}") from None
    if (burst := values.pop("default_burst", None)) is not None:
        found["default_burst"] = _integer("DEFAULT_BURST", burst, 1, MAX_BURST)
    if (caps := values.pop("queue_caps", None)) is not None and (caps := _queue_caps(caps)):
        found["queue_caps"] = caps
    if found and values["engine"] == "legacy":
        raise ConfigurationError(
            f"{SETTING}[{next(iter(found)).upper()!r}] has no effect with the legacy engine."
            " Remove it, or set 'ENGINE': 'tenant_fair'"
        )
    return found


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
    """Return the settings in force now; every call reads them again, so `override_settings` works.

    They are validated again only when they have changed: an enqueue asks several times.
    """
    global _last  # noqa: PLW0603 - replaced whole, so threads see an old or a new one
    raw, last = getattr(django_settings, SETTING, {}), _last
    aliases = list(django_settings.DATABASES)
    if last is not None and last.raw is raw and last.copy == raw and last.aliases == aliases:
        return last.settings
    # Another object is compared by repr and not by equality: True equals 1, and one of the two is refused.
    seen = repr(raw)
    known = last is not None and last.seen == seen and last.aliases == aliases
    settings = last.settings if last is not None and known else _validated(raw)
    _last = _Reading(raw, deepcopy(raw), seen, aliases, settings)
    return settings


def _validated(raw: object) -> Settings:
    if not isinstance(raw, dict):
        raise ConfigurationError(f"{SETTING} must be a dictionary, not {raw!r}")
    known = {each.name.upper() for each in fields(Settings)}
    unknown = sorted(str(key) for key in raw if key not in known)
    if unknown:
        raise ConfigurationError(
            f"{SETTING} has unknown keys: {', '.join(unknown)}. Known: {', '.join(sorted(known))}"
        )
    values: dict[str, Any] = {key.lower(): value for key, value in raw.items()}
    mode = values["tenant_mode"] = _choice(
        "TENANT_MODE", values.get("tenant_mode", "required"), ("required", "none")
    )
    default_engine = "tenant_fair" if mode == "required" else "legacy"
    engine = values["engine"] = _choice(
        "ENGINE", values.get("engine", default_engine), ("tenant_fair", "legacy")
    )
    _choice("CLAIM_COMMITS", values.get("claim_commits", "synchronous"), ("synchronous", "asynchronous"))
    _choice("LEASE_RECOVERY", values.get("lease_recovery", "automatic"), ("automatic", "manual"))
    if mode == "required" and engine != "tenant_fair":
        raise ConfigurationError(
            f"{SETTING}['ENGINE'] = {engine!r} knows no tenants; TENANT_MODE 'required' needs 'tenant_fair'"
        )
    if values.get("default_max_active_runs") is not None:
        _integer("DEFAULT_MAX_ACTIVE_RUNS", values["default_max_active_runs"], 1, MAX_CAP)
    lease = values.get("lease_seconds")
    if isinstance(lease, timedelta) and not lease.microseconds:
        values["lease_seconds"] = int(lease.total_seconds())
    for name, low, high in (
        ("CONCURRENCY", 1, 1000),
        ("LEASE_SECONDS", 1, 86_400),
        ("MAX_ATTEMPTS", 1, 32_767),
        ("RETRY_LIMIT", 0, 32_767),
        ("MAX_PAYLOAD_BYTES", 2, 64 * 1024 * 1024),
        ("MAX_PAYLOAD_DEPTH", 1, 256),
    ):
        if name.lower() in values:
            _integer(name, values[name.lower()], low, high)
    if values.get("default_timeout") is not None:
        values["default_timeout"] = _seconds("DEFAULT_TIMEOUT", values["default_timeout"], 0.001, 31_536_000)
    for name, lowest, highest in (
        ("POLL_INTERVAL", 0.01, 3600.0),
        ("DRAIN_TIMEOUT", 0.0, 86_400.0),
        ("STOP_GRACE", 0.1, 86_400.0),
    ):
        if name.lower() in values:
            values[name.lower()] = _seconds(name, values[name.lower()], lowest, highest)
    if values.get("heartbeat_interval") is not None:
        values["heartbeat_interval"] = _seconds(
            "HEARTBEAT_INTERVAL", values["heartbeat_interval"], 0.01, 28_800.0
        )
    for name in ("DATABASE", "LISTEN_DATABASE"):
        # None is valid only for the second.
        if values.get(name.lower()) is not None or (name == "DATABASE" and name.lower() in values):
            _alias(name, values[name.lower()])
    _databases(values)
    for name in ("LISTEN", "LOG_TENANTS"):
        if name.lower() in values:
            _boolean(name, values[name.lower()])
    if values.get("task_modules") is not None:
        values["task_modules"] = _modules("TASK_MODULES", values["task_modules"])
    if values.get("tenant_from_request") is not None and not isinstance(values["tenant_from_request"], str):
        raise ConfigurationError(
            f"{SETTING}['TENANT_FROM_REQUEST'] must be a dotted path, not {values['tenant_from_request']!r}"
        )
    for name, validate in (("periodic", _periodic), ("retention", _retention)):
        values[name] = {} if values.get(name) is None else validate(values[name])
    scheduling = _scheduling(values)
    found = Settings(**values, **scheduling)
    if found.heartbeat_seconds * 3 >= found.lease_seconds:
        raise ConfigurationError(
            f"{SETTING}['LEASE_SECONDS'] = {found.lease_seconds} must be more than three heartbeats"
            f" ({found.heartbeat_seconds:g} s each)"
        )
    return found


def require_default_cap(found: Settings) -> int:
    """Return the configured default cap; `ConfigurationError` with the line to paste when there is none."""
    if found.default_max_active_runs is None:
        raise ConfigurationError(
            f'no default cap is configured. Add to settings: {SETTING} = {{"DEFAULT_MAX_ACTIVE_RUNS": 4}}'
        )
    return found.default_max_active_runs
