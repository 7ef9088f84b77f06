"""Keeps the cached content types of django-tenants' schemas apart.

Django has one cache of them for the whole process, which django-tenants clears at each switch of schema.
That is not enough where threads are in different schemas: one would fill the cache for all others.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, MutableMapping
from contextvars import ContextVar
from pkgutil import resolve_name
from typing import Any, Final

from django.db import connections

from tenantfair.db.tenant_schemas import is_tenant_app, public_schema, tenant_connection

MANAGER: Final = "django.contrib.contenttypes.models.ContentTypeManager"

# By alias, the connection with which this context has last used or cleared the cache, and its schema then.
_last_used: Final = ContextVar[dict[str, tuple[Any, str | None]]]("tenantfair_content_types")


def are_per_schema() -> bool:
    """Return whether each tenant's schema has its own content types, and so its own ids for them."""
    return is_tenant_app("django.contrib.contenttypes") and tenant_connection() is not None


def cache_by_schema() -> None:
    """Make Django cache content types by schema from now on, unless the project has replaced that cache."""
    # On the class, because `db_manager()` makes copies of a manager, which the project may have kept.
    if are_per_schema() and not hasattr(manager := resolve_name(MANAGER), "_cache"):
        manager._cache = property(_get_cache, _set_cache)


def _get_cache(manager: object) -> Any:
    try:
        cache = vars(manager)["_cache"]
    except KeyError:
        raise AttributeError("_cache") from None
    return _BySchema(cache) if type(cache) is dict else cache


def _set_cache(manager: object, cache: object) -> None:
    vars(manager)["_cache"] = cache.entries if isinstance(cache, _BySchema) else cache


class _BySchema(MutableMapping[Any, Any]):
    """A view of a manager's cache, in which an alias stands for the schema that it has in this thread."""

    def __init__(self, entries: dict[Any, Any]) -> None:
        self.entries = entries

    def __getitem__(self, alias: Any) -> Any:
        return self.entries[_key(alias)]

    def __setitem__(self, alias: Any, value: Any) -> None:
        self.entries[_key(alias)] = value

    def __delitem__(self, alias: Any) -> None:
        del self.entries[_key(alias)]

    def __iter__(self) -> Iterator[Any]:
        return iter(list(self.entries))

    def __len__(self) -> int:
        return len(self.entries)

    def copy(self) -> dict[Any, Any]:
        """Return the entries of all schemas."""
        return self.entries.copy()

    def clear(self) -> None:
        """Forget all schemas. Each switch does that, so the cache holds only those that threads are in."""
        self.entries.clear()
        # A loop that starts later needs the new schema even if only its child tasks use the cache. A pool's
        # thread shares the loop's context, so its way to `public` and back must not replace that schema.
        for connection in connections.all(initialized_only=True):
            last, entered = _last_schema(connection.alias), getattr(connection, "schema_name", None)
            stays = last is not None and entered in (public_schema(), last)
            if not stays and _makes_own_queries(connection.alias):
                _schema_of(connection.alias)


def _key(alias: Any) -> Any:
    # A project that has wrapped the manager's methods may use keys of its own.
    schema = _schema_of(alias) if alias in connections.settings else None
    return alias if schema is None else (alias, schema)


def _schema_of(alias: str) -> str | None:
    """Return the schema in which the caller's queries run.

    An event loop has a connection object of its own, which begins in `public`. But its queries run in a
    thread, whose context it shares.
    """
    if (schema := _last_schema(alias)) is None or _makes_own_queries(alias):
        connection = connections[alias]
        schema = getattr(connection, "schema_name", None)
        _last_used.set(_last_used.get({}) | {alias: (connection, schema)})
    return schema


def _last_schema(alias: str) -> str | None:
    """Return the schema that this context has last used, unless that connection has left it since."""
    connection, schema = _last_used.get({}).get(alias, (None, None))
    return schema if getattr(connection, "schema_name", None) == schema else None


def _makes_own_queries(alias: str) -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return True
    # `connections[alias]` would create the object, and django-tenants would then clear the cache.
    has_connection = any(each.alias == alias for each in connections.all(initialized_only=True))
    return has_connection and bool(os.environ.get("DJANGO_ALLOW_ASYNC_UNSAFE"))
