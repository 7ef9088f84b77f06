"""Keeps the cached content types of django-tenants' schemas apart.

Django has one cache of them for the whole process, which django-tenants clears at each switch of schema. That
is right for one connection only, so here each connection has its own.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pkgutil import resolve_name
from typing import Any, Final
from weakref import WeakKeyDictionary

from tenantfair.db.tenant_schemas import has_schemas, is_tenant_app, tenant_connection
from tenantfair.utils.own_connections import own_connections

MANAGER: Final = "django.contrib.contenttypes.models.ContentTypeManager"

# The connection whose cache this context has last used, and its tenant then. An event loop reads that cache.
_last_used: Final = ContextVar[tuple[Any, Any]]("tenantfair_content_types", default=(None, None))


def are_per_schema() -> bool:
    """Return whether each tenant's schema has its own content types, and so its own ids for them."""
    return is_tenant_app("django.contrib.contenttypes") and tenant_connection() is not None


def cache_by_schema() -> None:
    """Give each connection its own cache from now on, unless the project has replaced Django's."""
    # On the class, because `db_manager()` makes copies of a manager, which the project may have kept.
    if are_per_schema() and not hasattr(manager := resolve_name(MANAGER), "_cache"):
        manager._cache = property(_get_cache, lambda self, cache: vars(self).update(_cache=cache))


@contextmanager
def kept() -> Iterator[None]:
    """Keep the block from clearing the cache that this event loop reads, as a new connection would."""
    before = _last_used.set((None, None))
    try:
        yield
    finally:
        _last_used.reset(before)


def _get_cache(manager: object) -> Any:
    if "_cache" not in vars(manager):
        raise AttributeError("_cache")
    if type(cache := vars(manager)["_cache"]) is not dict:
        return cache
    # Not `connections[alias]`: a connection clears the cache while it is created.
    own: Any = next(filter(has_schemas, own_connections()), None)
    last, tenant = _last_used.get()
    connection, tenant = (own, own and own.tenant) if _can_query(own) else (last, tenant)
    if connection is None or connection.tenant is not tenant:
        return {}
    by_connection, schema = cache.setdefault(None, WeakKeyDictionary()), connection.schema_name
    if schema not in (by_schema := by_connection.get(connection, {})):
        by_schema = by_connection[connection] = {schema: {}}
    # A pool's thread shares the loop's context, and may switch schemas without looking anything up.
    if by_schema[schema] or last in (None, connection):
        _last_used.set((connection, tenant))
    return by_schema[schema]


def _can_query(connection: object) -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return True
    return bool(connection and os.environ.get("DJANGO_ALLOW_ASYNC_UNSAFE"))
