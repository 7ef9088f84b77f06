"""Supports django-tenants in projects that use it, without depending on it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections


def public_schema() -> str:
    """Return the name of the schema that holds the shared apps."""
    return getattr(settings, "PUBLIC_SCHEMA_NAME", "public")


def tenant_connection() -> Any:
    """Return this thread's django-tenants connection, or None in a project without django-tenants."""
    if not hasattr(settings, "TENANT_APPS") and not hasattr(settings, "TENANT_TYPES"):
        return None
    connection = connections[getattr(settings, "TENANT_DB_ALIAS", DEFAULT_DB_ALIAS)]
    return connection if hasattr(connection, "set_tenant") else None


@contextmanager
def schema_restored() -> Iterator[Any]:
    """Yield `tenant_connection()`, and put it back into its present schema after the block."""
    connection = tenant_connection()
    if connection is None:
        yield None
        return
    tenant, include_public = connection.tenant, connection.include_public_schema
    try:
        yield connection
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
