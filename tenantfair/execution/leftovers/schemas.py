"""Says in which schema of django-tenants the threads, jobs and event loops of a task begin."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from tenantfair.db import content_types
from tenantfair.db.tenant_schemas import (
    followed,
    inherit,
    is_unnamed,
    public_schema,
    tenant_connection,
    with_current_schema,
    without_schema,
)
from tenantfair.execution.thread_state import has_running_loop
from tenantfair.runs.attempts.progress import has_attempt_ended
from tenantfair.tenants import run_scope

T = TypeVar("T")


def for_job(job: Callable[..., T]) -> Callable[..., T]:
    """Return a pool's job that works in the schema of the code that submits it."""
    if followed.get() is None:
        return job
    # A context that outlasts its attempt, as that of a kept `asyncio.Runner`, may serve any tenant.
    return without_schema(job) if run_scope() and has_attempt_ended() else with_current_schema(job)


def for_thread(run: Callable[..., T]) -> Callable[..., T]:
    """Return a function for a new thread. It must name a schema, because the thread may serve any tenant."""
    if followed.get() is None:
        return run
    caller = tenant_connection()
    return run if caller.schema_name == public_schema() and not is_unnamed(caller) else without_schema(run)


def create_connection(create: Callable[..., Any], handler: object, alias: str) -> Any:
    """Wrap Django's method, so that a connection of a task's event loop begins in the task's schema."""
    if (tasks := followed.get()) is None or tasks.alias != alias or not has_running_loop():
        return create(handler, alias)
    with content_types.kept():
        connection = create(handler, alias)
        inherit(connection, tasks.tenant, tasks.include_public_schema)
    return connection
