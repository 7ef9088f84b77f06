"""Reads `TENANTFAIR["CELERY"]`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from celery import Celery
from django.utils.module_loading import import_string

from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.quantities import shown
from tenantfair.spelling import unknown_keys

NAME: Final = "celery"
SETTING: Final = "TENANTFAIR['CELERY']"
URL: Final = "tenantfair://"

_KEYS: Final = ("APP", "TENANT", "FIRST_PRIORITY")


def get_app() -> Celery:
    """Return the project's Celery app. Like the functions below, it raises `ConfigurationError`."""
    if not isinstance(app := _imported("APP"), Celery):
        raise ConfigurationError(f"{SETTING}['APP'] must be the dotted path of a Celery app")
    return app


def tenant_function() -> Callable[[str, Any, Any], Any] | None:
    """Return the function that names the tenant of a task's name, args and kwargs, if there is one."""
    function: Callable[[str, Any, Any], Any] | None = _imported("TENANT")
    if not (function is None or callable(function)):
        raise ConfigurationError(f"{SETTING}['TENANT'] must be the dotted path of a function")
    return function


def first_priority() -> str | None:
    """Return whether the "highest" or the "lowest" priority starts first, or None if that is not set."""
    value: str | None = _options().get("FIRST_PRIORITY")
    if value not in (None, "highest", "lowest"):
        raise ConfigurationError(f"{SETTING}['FIRST_PRIORITY'] is 'highest' or 'lowest', not {shown(value)}")
    return value


def _options() -> dict[str, Any]:
    options = get_settings().frameworks.get(NAME, {})
    if unknown := unknown_keys(options, _KEYS):
        raise ConfigurationError(f"{SETTING}: {unknown}")
    return options


def _imported(key: str) -> Any:
    if (path := _options().get(key)) is None:
        return None
    if not isinstance(path, str):
        raise ConfigurationError(f"{SETTING}[{key!r}] must be a dotted path, not {shown(path)}")
    try:
        return import_string(path)
    except ImportError as error:
        raise ConfigurationError(f"{SETTING}[{key!r}] cannot be imported: {error}") from error
