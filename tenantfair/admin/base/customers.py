"""Tells a customer's staff from operators in a project on django-tenants.

The runs of all customers share one table, but each customer's schema may have its own users and superusers.
"""

from __future__ import annotations

from typing import Any, Final

from django.apps import apps
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission, PermissionsMixin
from django.db import connections, router
from django.db.models import Exists, Lookup, Model, QuerySet, Subquery
from django.db.models.expressions import Col
from django.db.models.sql import Query
from django.db.models.sql.where import AND, WhereNode
from django.http import HttpRequest

from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.db.tenant_schemas import has_schemas, in_public_schema, public_schema, tenant_connection
from tenantfair.models import Run
from tenantfair.tenants import TENANTLESS_SCOPE

# The fields by which a project can tell whose row it is.
_IDENTIFYING: Final = frozenset(
    {"scope_key", "tenant_id", "tenant", "parent", "id", "run_id", "batch_id", "args", "kwargs"}
)
# The lookups that the rows of many owners meet.
_BROAD_LOOKUPS: Final = frozenset(
    {"isnull", "gt", "gte", "lt", "lte", "range", "has_key", "has_keys", "has_any_keys"}
)


def is_customer(request: HttpRequest) -> bool:
    """Return whether the user's rights come from one customer's schema."""
    connection, settings = tenant_connection(), get_settings()
    if connection is None or connection.schema_name in (public_schema(), *(settings.admin_schemas or ())):
        return False
    known = vars(request)
    if "_tenantfair_is_customer" not in known:
        schema = connection.schema_name
        has_own_runs = all(_schema_of(Run, alias) == schema for alias in settings.aliases)
        known["_tenantfair_is_customer"] = not has_own_runs and _has_rights_from(schema, request.user)
    return bool(known["_tenantfair_is_customer"])


def _has_rights_from(schema: str, user: Any) -> bool:
    users = get_user_model()
    if not user.is_authenticated or _schema_of(users) == schema:
        return True
    stores: list[type[Model]] = [
        Permission,
        *(model for model in apps.get_models() if issubclass(model, PermissionsMixin)),
    ]
    local = [model for model in stores if _schema_of(model) == schema]
    if not local:
        return False
    # The user is shared, but groups or flags are not, as with django-tenant-users.
    granted = _permissions(user)
    with in_public_schema():
        if not all(map(_schema_of, local)):
            return True
        # Read again, because a user object caches its permissions.
        shared: Any = users._base_manager.filter(pk=user.pk).first()
        return shared is None or not granted <= _permissions(shared)


def _permissions(user: Any) -> set[str]:
    """Return the user's permissions of this app. They may have no rows, which a superuser does not need."""
    codenames: list[str] = []
    for model in apps.get_app_config("tenantfair").get_models():
        codenames += (f"{action}_{model._meta.model_name}" for action in model._meta.default_permissions)
        codenames += (codename for codename, _name in model._meta.permissions)
    return {codename for codename in codenames if user.has_perm(f"tenantfair.{codename}")}


def _schema_of(model: type[Model], alias: str | None = None) -> str | None:
    """Return the schema in which a django-tenants connection finds the model's table."""
    connection = connections[alias or router.db_for_read(model)]
    if not has_schemas(connection):
        return None
    table = connection.ops.quote_name(model._meta.db_table)
    schema: str | None = Database(connection.alias).value("schema_of_table", {"table": table})
    return schema


def selects_tenants(queryset: QuerySet[Any]) -> bool:
    """Return whether a queryset selects rows by their owner, and not only by their state or task."""
    return _selects(queryset.query.where)


def hides_tenants(queryset: QuerySet[Any]) -> bool:
    """Return whether a queryset selects owners, or names tenants in an `exclude()` or beside an OR."""
    return selects_tenants(queryset) or _mentions(queryset.query.where)


def _mentions(condition: Any) -> bool:
    if isinstance(condition, WhereNode):
        return any(map(_mentions, condition.children))
    field = getattr(getattr(condition, "lhs", None), "target", None)
    is_of_tenant = getattr(field, "name", None) in {"scope_key", "tenant_id", "tenant"}
    return (
        is_of_tenant and condition.rhs not in (TENANTLESS_SCOPE, [TENANTLESS_SCOPE]) and _selects(condition)
    )


def _selects(condition: Any) -> bool:
    if isinstance(condition, WhereNode):
        parts = [_selects(child) for child in condition.children]
        return not condition.negated and any(parts) and (condition.connector == AND or all(parts))
    if not isinstance(condition, Lookup):
        return True  # raw SQL or `none()`
    subject = condition.lhs
    while hasattr(subject, "lhs"):  # a transform
        subject = subject.lhs
    if isinstance(subject, Exists):
        return bool(condition.rhs) and _selects_rows(subject.query)
    if not isinstance(subject, Col):
        return condition.lookup_name not in _BROAD_LOOKUPS or isinstance(subject, Query | Subquery)
    model = subject.target.model
    if model._meta.app_label == "tenantfair":
        return subject.target.name in _IDENTIFYING and _names_values(condition)
    is_missing = condition.lookup_name == "isnull" and condition.rhs
    return _names_values(condition) or not (is_missing or _is_shared(model))


def _names_values(lookup: Lookup[Any]) -> bool:
    """Return whether a lookup asks for particular values, and not for what any owner's rows may have."""
    name, value = lookup.lookup_name, lookup.rhs
    if name in _BROAD_LOOKUPS or value is None or isinstance(value, bool | Col):
        return False
    if isinstance(value, Query | Subquery):
        return _selects_rows(value if isinstance(value, Query) else value.query)
    # Every text starts with the empty one, and every object contains the empty one.
    return name in {"exact", "iexact", "in"} or value not in ("", [], {})


def _selects_rows(query: Query) -> bool:
    """Return whether a subquery reads less than what all customers share."""
    return bool(query.combinator) or not (query.model and _is_shared(query.model)) or _selects(query.where)


def _is_shared(model: type[Model]) -> bool:
    return _schema_of(model) == public_schema()
