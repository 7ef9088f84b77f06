"""Supports django-tenants in projects that use it, without depending on it."""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from importlib import metadata
from typing import Any, Final, NoReturn, ParamSpec, TypeVar

from django.apps import apps
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections
from django.utils.version import get_version_tuple

from tenantfair.exceptions import InvalidTenant

P = ParamSpec("P")
T = TypeVar("T")

# In earlier versions, all threads share the schema to which a block or a decorator returns.
OLDEST_VERSION: Final = "4.1.3"
# The connection in whose schema the event loops of this context begin. Django gives each loop its own.
followed: Final = ContextVar[Any]("tenantfair_followed_connection", default=None)


class _Unnamed(str):
    """The schema name of a thread that has named none. It cannot become part of a cache key or a path."""

    def refuse(self, *_: object) -> NoReturn:
        raise InvalidTenant(
            "this thread has no schema: name one with schema_context(), or let the task submit the work to"
            " a ThreadPoolExecutor"
        )

    __add__ = __radd__ = refuse

    def __str__(self) -> str:
        # django-tenants' log filter and its cache keys format this same object, so only the caller differs.
        callers = traceback.walk_stack(inspect.currentframe())
        if not any(frame.f_globals.get("__name__") == "logging" for frame, _ in callers):
            self.refuse()
        return str.__str__(self)

    def __format__(self, spec: str) -> str:
        return format(str(self), spec)

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        # A log record may be pickled for a process that does not have this package.
        return str, (str.__str__(self),)


def public_schema() -> str:
    """Return the name of the schema that holds the shared apps."""
    return getattr(settings, "PUBLIC_SCHEMA_NAME", "public")


def version_problem() -> str | None:
    """Return a sentence if the project uses a django-tenants that is too old."""
    installed = metadata.version("django-tenants") if apps.is_installed("django_tenants") else OLDEST_VERSION
    if get_version_tuple(installed) < get_version_tuple(OLDEST_VERSION):
        return f"tenantfair needs django-tenants {OLDEST_VERSION} or newer, and {installed} is installed"
    return None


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
            inherit(connection, tenant, include_public)
            return function(*args, **kwargs)

    return call


def without_schema(function: Callable[P, T]) -> Callable[P, T]:
    """Return a function whose queries, cache keys and files raise `InvalidTenant` until it names a schema."""

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        with schema_restored() as connection, followed_by_loops(connection):
            connection.set_schema_to_public()
            # On the tenant object, which blocks restore, and which loops and jobs inherit.
            connection.tenant.schema_name = _Unnamed(public_schema())
            inherit(connection, connection.tenant, include_public=True)
            return function(*args, **kwargs)

    return call


def inherit(connection: Any, tenant: object, include_public: bool) -> None:
    """Put a connection into the schema of `tenant`, which may stand for none."""
    connection.set_tenant(tenant, include_public)
    if is_unnamed(connection) and _refuse_unnamed not in connection.execute_wrappers:
        # First, because `execute_wrapper()` removes the last one.
        connection.execute_wrappers.insert(0, _refuse_unnamed)


def is_unnamed(connection: Any) -> bool:
    """Return whether the connection's thread has yet to name a schema."""
    return isinstance(connection.schema_name, _Unnamed)


def named_schema(connection: Any) -> str:
    """Return the connection's schema, or raise `InvalidTenant` if its thread has yet to name one."""
    if is_unnamed(connection):
        connection.schema_name.refuse()
    schema: str = connection.schema_name
    return schema


def _refuse_unnamed(execute: Callable[..., T], sql: str, params: Any, many: bool, context: Any) -> T:
    named_schema(context["connection"])
    return execute(sql, params, many, context)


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
