"""The backend for projects on django-tenants: a run's tenant is a schema.

TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from django.apps import apps
from django.core import checks
from django.core.exceptions import ValidationError
from django.db import router
from django.db.models import Model
from django.db.models.expressions import RawSQL
from django.db.models.signals import pre_save
from django_tenants.utils import get_tenant_model

from tenantfair.backend import TenantFairBackend
from tenantfair.compat import AnyTaskResult, InvalidTaskBackend, signals
from tenantfair.db.internals import has_project_receivers
from tenantfair.db.tenant_schemas import (
    followed_by_loops,
    is_tenant_app,
    named_schema,
    public_schema,
    schema_restored,
    tenant_connection,
)
from tenantfair.exceptions import InvalidTenant, SchemaNotReady
from tenantfair.sql import statement
from tenantfair.tenants import TENANTLESS, Tenantless, chosen_tenant

__all__ = ["DjangoTenantsBackend", "current"]


def current() -> str | Tenantless:
    """Return the connection's schema as a tenant id; the public schema is the tenantless scope."""
    schema = named_schema(_connection())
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
        # A worker is always watching. With this, the schema reaches the threads of a cancel's receivers too.
        with schema_restored(), leftovers.watching(), followed_by_loops(connection):
            _enter(connection, tenant_id or public_schema())
            yield

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        """Add E102: django-tenants is set up, and tenantfair is one of its shared apps only."""
        errors = [checks.Error(problem, obj=self.alias, id="tenantfair.E102") for problem in self._problems()]
        return [*super().check(**kwargs), *errors]

    def _announce(self, result: AnyTaskResult, tenant_id: str | None) -> None:
        """Send `task_enqueued` in the run's schema. Entering it takes a query, which logging doesn't need."""
        from tenantfair.runs.notifying import hooks  # noqa: PLC0415 - it needs the models, unlike @task

        schema = tenant_id or public_schema()
        with schema_restored() as connection:
            if schema != connection.schema_name and has_project_receivers(signals.task_enqueued, type(self)):
                try:
                    _enter(connection, schema)
                except (InvalidTenant, SchemaNotReady):
                    hooks.log_skipped({"run_id": result.id, "task": result.task.module_path})
                    return
            super()._announce(result, tenant_id)

    def _problems(self) -> Iterator[str]:
        if tenant_connection() is None:
            yield _NOT_SET_UP
        if "tenant" in self.options:
            yield "the schema is the tenant with this backend: remove OPTIONS['tenant']"
        if is_tenant_app("tenantfair"):
            yield "tenantfair belongs in SHARED_APPS only: no worker claims runs in a tenant's schema"


def guard_used_names() -> None:
    """Keep a customer from taking a schema name that still has runs or periodic tasks."""
    for model in apps.get_models():
        if issubclass(model, get_tenant_model()):  # a proxy sends the signal under its own name
            pre_save.connect(_refuse_used_name, sender=model)


def _refuse_used_name(instance: Any, raw: bool, using: str, **_: Any) -> None:
    from tenantfair import databases, schema  # noqa: PLC0415 - they need the models, unlike @task
    from tenantfair.runs.actions.removal import has_work  # noqa: PLC0415

    if raw or (name := instance.schema_name) == public_schema():
        return
    if type(instance)._base_manager.using(using).filter(pk=instance.pk, schema_name=name).exists():
        return
    shared = databases.aliases()
    for alias in dict.fromkeys([*shared, *map(str, databases.backends_aliases().values())]):
        if schema.has_tables(alias) and has_work(name, alias):
            using = "" if alias in shared else f", using={alias!r}"
            raise ValidationError(
                f"The schema name {name!r} still has runs or periodic tasks, which this tenant would"
                f" inherit. Call runs.remove_tenant({name!r}{using}) first."
            )


_NOT_SET_UP = 'DjangoTenantsBackend needs TENANT_APPS and the ENGINE "django_tenants.postgresql_backend"'


def _connection() -> Any:
    if (connection := tenant_connection()) is None:
        raise InvalidTaskBackend(_NOT_SET_UP)
    return connection


def _enter(connection: Any, schema: str) -> None:
    """Activate a tenant's schema with one query, unless a task would get the tables of `public` there.

    PostgreSQL skips what is missing on the search path, and django-tenants commits a tenant's row before it
    creates and migrates the schema. A later migration can also reach `public` first.
    """
    connection.set_schema_to_public()
    if schema == public_schema():
        return
    models, tables = _tenant_models(connection.alias)
    borrowed = RawSQL(statement("borrowed_tables"), [tables, schema, schema])  # noqa: S611 - our file
    tenants = get_tenant_model()._base_manager.using(connection.alias).annotate(tenantfair_borrowed=borrowed)
    if (tenant := next(iter(tenants.filter(schema_name=schema).order_by()), None)) is None:
        raise InvalidTenant("django-tenants has no tenant whose schema is the run's tenant id")
    if (lacking := vars(tenant).pop("tenantfair_borrowed")) is None:
        raise SchemaNotReady("the tenant's schema does not exist yet")
    connection.set_tenant(tenant)
    for table in lacking:
        # The routers answer for the active schema. A tenant of another type does not get this table.
        if router.allow_migrate_model(connection.alias, models[table]):
            raise SchemaNotReady(f"the tenant's schema has no table {table} yet")


@cache
def _tenant_models(alias: str) -> tuple[dict[str, type[Model]], str]:
    """Return the models of all tenant apps by their tables, and those tables as the text of an array."""
    models = {
        model._meta.db_table: model
        for config in apps.get_app_configs()
        if is_tenant_app(config.name)
        for model in config.get_models(include_auto_created=True)
        if model._meta.can_migrate(alias)
    }
    # Converted once, because the driver would take longer for the list than the server for the query.
    return models, "{" + json.dumps(sorted(models), ensure_ascii=False)[1:-1] + "}"
