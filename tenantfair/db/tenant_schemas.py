"""Supports django-tenants in projects that use it, without depending on it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any, Final, ParamSpec, TypeVar

from django.apps import apps
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections

P = ParamSpec("P")
T = TypeVar("T")

# The connection in whose schema the event loops of this context begin. Django gives each loop its own.
followed: Final = ContextVar[Any]("tenantfair_followed_connection", default=None)


def public_schema() -> str:
    """Return the name of the schema that holds the shared apps."""
    return getattr(settings, "PUBLIC_SCHEMA_NAME", "public")


def tenant_connection() -> Any:
    """Return this thread's django-tenants connection, or None in a project without django-tenants."""
    if not hasattr(settings, "TENANT_APPS") and not hasattr(settings, "TENANT_TYPES"):
        return None
    connection = connections[getattr(settings, "TENANT_DB_ALIAS", DEFAULT_DB_ALIAS)]
    return connection if has_schemas(connection) else None


def is_tenant_app(name: str) -> bool:
    """Return whether django-tenants creates the tables of the app `name` in the schemas of tenants."""
    listed = list(getattr(settings, "TENANT_APPS", ()))
    if getattr(settings, "HAS_MULTI_TYPE_TENANTS", False):
        kinds = getattr(settings, "TENANT_TYPES", {})
        listed = [app for key, kind in kinds.items() if key != public_schema() for app in kind["APPS"]]
    configs = [type(config) for config in apps.get_app_configs() if config.name == name]
    return any(name in listed or f"{kind.__module__}.{kind.__name__}" in listed for kind in configs)


def has_schemas(connection: Any) -> bool:
    """Return whether `connection` belongs to the database backend of django-tenants."""
    return hasattr(connection, "set_tenant")


@contextmanager
def in_schema(connection: Any, schema: str) -> Iterator[None]:
    """Run the block with a django-tenants connection in `schema`."""
    with _restored(connection):
        connection.set_schema(schema)
        yield


@contextmanager
def schema_restored() -> Iterator[Any]:
    """Yield `tenant_connection()`, and put it back into its present schema after the block."""
    connection = tenant_connection()
    with nullcontext() if connection is None else _restored(connection):
        yield connection


def with_current_schema(function: Callable[P, T]) -> Callable[P, T]:
    """Return a function that runs in the caller's present schema in whichever thread it is called."""
    if (caller := tenant_connection()) is None:
        return function
    tenant, include_public = caller.tenant, caller.include_public_schema

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        with schema_restored() as connection, followed_by_loops(connection):
            connection.set_tenant(tenant, include_public)
            return function(*args, **kwargs)

    return call


@contextmanager
def followed_by_loops(connection: Any) -> Iterator[None]:
    """Let the block's event loops begin in the schema that `connection` has by then."""
    before = followed.set(connection)
    try:
        yield
    finally:
        followed.reset(before)


@contextmanager
def _restored(connection: Any) -> Iterator[None]:
    tenant, include_public = connection.tenant, connection.include_public_schema
    try:
        yield
    finally:
        if connection.tenant is not tenant:
            connection.set_tenant(tenant, include_public)


@contextmanager
def in_public_schema() -> Iterator[None]:
    """Run the block in the public schema; does nothing in a project without django-tenants."""
    with schema_restored() as connection:
        if connection is not None:
            connection.set_schema_to_public()
        yield
