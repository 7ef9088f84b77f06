"""The backend for projects on django-tenants: a run's tenant is a schema.

TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.apps import apps
from django.core import checks
from django.db import router
from django.db.models import BigIntegerField, Func
from django_tenants.utils import get_tenant_model

from tenantfair.backend import TenantFairBackend
from tenantfair.compat import AnyTask, InvalidTaskBackend
from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.db.tenant_schemas import (
    is_task_starting,
    is_tenant_app,
    public_schema,
    schema_restored,
    tenant_connection,
)
from tenantfair.exceptions import InvalidTenant, SchemaNotReady
from tenantfair.tenants import TENANTLESS, Tenantless, chosen_tenant

__all__ = ["DjangoTenantsBackend", "current"]

# NULL if the schema is missing. A schema that is dropped and created again gets another.
_SCHEMA_OID: Final = Func(
    "schema_name",
    template="to_regnamespace(quote_ident(%(expressions)s))::oid::bigint",
    output_field=BigIntegerField(),
)
# The OIDs of the schemas that this process has found ready.
_ready: Final[set[int]] = set()


def current() -> str | Tenantless:
    """Return the connection's schema as a tenant id; the public schema is the tenantless scope."""
    schema: str = _connection().schema_name
    return TENANTLESS if schema == public_schema() else schema


class DjangoTenantsBackend(TenantFairBackend):
    """Enqueues runs for the connection's schema, and runs each task in the schema of its run."""

    def default_tenant(self) -> str | Tenantless:
        """Return the tenant chosen by `tenant()`, else the connection's schema."""
        return chosen_tenant() or current()

    @contextmanager
    def attempt_context(self, tenant_id: str | None) -> Iterator[None]:
        """Enter the run's schema. Raises `InvalidTenant` if no tenant has it, or `SchemaNotReady`."""
        from tenantfair.execution import leftovers  # noqa: PLC0415 - it needs the models, unlike @task

        connection = _connection()
        # A worker is always watching. With this, the schema reaches thread pools under `drain()` too.
        with schema_restored(), leftovers.watching():
            connection.set_schema_to_public()
            if tenant_id is not None and tenant_id != public_schema():
                # PostgreSQL skips a missing schema on the search path, so the task would work in public.
                tenants = get_tenant_model()._base_manager.using(connection.alias)
                if must_wait := is_task_starting.get() and get_settings().wait_for_schema:
                    tenants = tenants.annotate(tenantfair_schema_oid=_SCHEMA_OID)
                if (tenant := tenants.filter(schema_name=tenant_id).first()) is None:
                    raise InvalidTenant("django-tenants has no tenant whose schema is the run's tenant id")
                connection.set_tenant(tenant)
                if must_wait:
                    _require_ready(connection.alias, tenant.tenantfair_schema_oid)
            yield

    def call_task(self, task: AnyTask, args: list[Any], kwargs: dict[str, Any]) -> Any:
        """Call the task. An event loop has its own connection object, which cache keys and storages read."""
        if not iscoroutinefunction(task.func):
            return super().call_task(task, args, kwargs)
        tenant = _connection().tenant

        async def in_schema() -> Any:
            _connection().set_tenant(tenant)
            return await task.acall(*args, **kwargs)

        return async_to_sync(in_schema)()

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        """Add E102: django-tenants is set up, and tenantfair is one of its shared apps only."""
        errors = [checks.Error(problem, obj=self.alias, id="tenantfair.E102") for problem in self._problems()]
        return [*super().check(**kwargs), *errors]

    def _problems(self) -> Iterator[str]:
        if tenant_connection() is None:
            yield _NOT_SET_UP
        if "tenant" in self.options:
            yield "the schema is the tenant with this backend: remove OPTIONS['tenant']"
        if is_tenant_app("tenantfair"):
            yield "tenantfair belongs in SHARED_APPS only: no worker claims runs in a tenant's schema"


_NOT_SET_UP = 'DjangoTenantsBackend needs TENANT_APPS and the ENGINE "django_tenants.postgresql_backend"'


def _connection() -> Any:
    if (connection := tenant_connection()) is None:
        raise InvalidTaskBackend(_NOT_SET_UP)
    return connection


def _require_ready(alias: str, schema_oid: int | None) -> None:
    """Raise `SchemaNotReady` if a task would get shared tables in place of those of the active schema.

    django-tenants commits a tenant's row before it creates and migrates the schema.
    """
    if schema_oid is None:
        raise SchemaNotReady("the tenant's schema does not exist yet")
    if schema_oid in _ready:
        return
    tables = [
        model._meta.db_table
        for model in apps.get_models(include_auto_created=True)
        # The router of django-tenants answers for the active schema.
        if model._meta.can_migrate(alias) and router.allow_migrate_model(alias, model)
    ]
    if lacking := Database(alias).rows("borrowed_tables", {"tables": tables, "schema": schema_oid}):
        raise SchemaNotReady(f"the tenant's schema has no table {lacking[0][0]} yet")
    _ready.add(schema_oid)
