"""The rule of each setting. It takes a key and its value, and returns the value as `Settings` holds it."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial
from typing import Any, Final, get_args

from django.conf import settings as django_settings

from tenantfair.conf.queues import check_limited_name, is_queue_name, stored_queue_limit, stored_queue_rate
from tenantfair.conf.values import (
    MAX_CAP,
    MOST_PAYLOAD_BYTES,
    SETTING,
    ClaimCommits,
    LeaseRecovery,
    Pool,
    Settings,
    Share,
    TenantMode,
)
from tenantfair.exceptions import ConfigurationError, InvalidOption
from tenantfair.utils.quantities import HOUR, MAX_BURST, is_integer, parse_rate, read_seconds, shown
from tenantfair.utils.spelling import unknown_keys

_LONGEST_RETENTION = 36_525 * 86_400
_PRUNED_STATES = ("completed", "failed", "cancelled")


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
    if value != "small" and not is_integer(value, 0, 999):
        raise _refused(key, 'an integer in 0..999, or "small"', value, "convert a number with int()")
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
    if value not in ("tenant_fair", "fifo"):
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


def _is_json_object(value: object) -> bool:
    return isinstance(value, str) and value.lstrip().startswith("{")


def _no_dictionary(key: str, wanted: str, value: object) -> ConfigurationError:
    """Return the error for a value that should be a dictionary. Only JSON is helped by json.loads()."""
    return _refused(key, wanted, value, "convert it with json.loads()" if _is_json_object(value) else "")


def _by_queue(key: str, value: object, what: str) -> Mapping[str, Any]:
    if not isinstance(value, Mapping) or not all(map(is_queue_name, value)):
        raise _no_dictionary(key, f"a dictionary of queue names and {what}", value)
    return value


def _queue_caps(key: str, value: object) -> dict[str, int]:
    caps = _by_queue(key, value, 'caps, such as {"imports": 3}')
    for queue, cap in caps.items():
        if not is_integer(cap, 1, MAX_CAP):
            wanted = f"an integer in 1..{MAX_CAP} for the queue {queue!r}"
            raise _refused(key, wanted, cap, "convert it with int()")
    return dict(caps)


def _queue_rates(key: str, value: object) -> dict[str, dict[str, Any]]:
    rates = {}
    for queue, rate in _by_queue(key, value, 'rates, such as {"sync": "60/m"}').items():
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
        raise _no_dictionary(key, wanted, value)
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
    waits = {}
    for queue, wait in _by_queue(key, value, 'durations, such as {"default": "1m"}').items():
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


def options(key: str, value: object) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        raise _refused(key, "a dictionary", value)
    return dict(value)


def _retention(key: str, value: object) -> dict[str, float]:
    name = f"{SETTING}[{key!r}]"
    # A bare number is no age for all states: 0, meant as "off", would delete every finished run.
    if isinstance(value, str | timedelta) and not _is_json_object(value):
        return dict.fromkeys(_PRUNED_STATES, _age(name, value))
    if not isinstance(value, Mapping):
        wanted = "an age such as '7d', or a dictionary of ages for 'completed', 'failed' and 'cancelled'"
        raise _no_dictionary(key, wanted, value)
    if unknown := unknown_keys(value, _PRUNED_STATES):
        raise ConfigurationError(f"{name}: {unknown}")
    return {state: _age(f"{name}[{state!r}]", age) for state, age in value.items() if age is not None}


def _age(name: str, value: object) -> float:
    # A wrong guess deletes runs. So text needs a unit, and what may mean days or months is refused.
    is_small = isinstance(value, int | float) and 0 < value < HOUR
    if is_small or (isinstance(value, str) and re.fullmatch(r"[1-9][0-9.]*\s*m", value.strip())):
        raise ConfigurationError(f"{name} = {value!r} needs a clear unit, as in '90d', '30min' or '90s'")
    try:
        return read_seconds(value, 0, _LONGEST_RETENTION, unit_required=isinstance(value, str))
    except ValueError as error:
        raise ConfigurationError(f"{name} {error}") from None


RULES: Final[dict[str, Callable[[str, object], Any]]] = {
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
OPTIONAL: Final = {
    "DEFAULT_MAX_ACTIVE_RUNS",
    *(key for key in RULES if getattr(Settings(), key.lower()) in (None, {}, ())),
}
