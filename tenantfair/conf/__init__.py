"""Reads and validates `settings.TENANTFAIR`.

`get_settings()` raises `ConfigurationError`, which names the key and the remedy. The system checks report the
same messages. Claims do not read the values that hold for a whole domain (caps, share, rate, lease, attempts)
from here: a starting worker writes them to the policy row, and claims read that row.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass
from functools import cache
from importlib.metadata import EntryPoint, entry_points
from typing import Any, Final

from django.apps import apps
from django.conf import settings as django_settings
from django.core.exceptions import FieldDoesNotExist
from django.db import DEFAULT_DB_ALIAS
from django.db.models import Field, Model

from tenantfair.conf import rules
from tenantfair.conf.values import AUTOMATIC, LEAVE_FIFO, MAX_CAP, OF_POOL, SETTING, Settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.utils.quantities import shown
from tenantfair.utils.spelling import misspelt_keys, without_effect

# The defaults of a project without tenants. It has no neighbour to protect, so only threads limit its runs.
_WITHOUT_TENANTS: Final = {
    "default_max_active_runs": MAX_CAP,
    "share": "starts",
    "reserve_process": False,
}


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
    return without_effect(SETTING, raw, [*rules.RULES, *_framework_keys(raw)])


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


@cache
def installed_frameworks() -> dict[str, EntryPoint]:
    """Return the entry points of other task frameworks, by name."""
    return {entry.name: entry for entry in entry_points(group="tenantfair.frameworks")}


def early_hooks() -> list[EntryPoint]:
    """Return the functions that the enabled frameworks want called before any app is ready."""
    if not (others := set(getattr(django_settings, SETTING, {})) - rules.RULES.keys()):
        return []
    return [hook for hook in entry_points(group="tenantfair.frameworks.early") if hook.name.upper() in others]


def _framework_keys(raw: Mapping[Any, Any]) -> list[str]:
    """Return the keys of the frameworks. Entry points are slow to read, so only an unknown key does so."""
    return [name.upper() for name in installed_frameworks()] if raw.keys() - rules.RULES.keys() else []


def _validated(raw: object) -> Settings:
    if not isinstance(raw, dict):
        raise ConfigurationError(f"{SETTING} must be a dictionary, not {shown(raw)}")
    frameworks = _framework_keys(raw)
    if misspelt := misspelt_keys(raw, [*rules.RULES, *frameworks]):
        raise ConfigurationError(f"{SETTING}: {misspelt}")
    automatic = frozenset(key for key in AUTOMATIC if raw.get(key, "auto") == "auto")
    values = {
        key.lower(): rule(key, raw[key])
        for key, rule in rules.RULES.items()
        if key in raw and key not in automatic and not (raw[key] is None and key in rules.OPTIONAL)
    }
    values["frameworks"] = {
        key.lower(): rules.options(key, raw[key]) for key in frameworks if raw.get(key) is not None
    }
    if values.get("tenant_mode") == "none":
        values.setdefault("engine", "legacy")
    if values.get("tenant_mode", "required") != "required":
        values = _WITHOUT_TENANTS | values
    if (aliases := values.get("databases")) and DEFAULT_DB_ALIAS not in aliases:
        values.setdefault("database", aliases[0])
    settings = Settings(automatic=automatic, unset=OF_POOL.difference(raw), **values)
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
