"""Keeps the threads, event loops and blocks of a task in its schema of django-tenants."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from copy import copy
from functools import cache, partialmethod
from pkgutil import resolve_name
from typing import Any, Final, NamedTuple, TypeVar

from django.apps import apps

from tenantfair.db import content_types
from tenantfair.db.internals import BLOCK, DECORATORS
from tenantfair.db.tenant_schemas import followed, public_schema, tenant_connection, with_current_schema
from tenantfair.exceptions import InvalidTenant
from tenantfair.execution.isolation import has_running_loop
from tenantfair.runs.attempts.progress import Meter, current_meter

T = TypeVar("T")


class _Loan(NamedTuple):
    """The attempt whose schema a thread or a coroutine has inherited. It may have ended."""

    meter: Meter
    is_in_use: Callable[[], bool]  # false while the borrower names a schema itself


_loan: Final[ContextVar[_Loan | None]] = ContextVar("tenantfair_loan", default=None)


@contextmanager
def lent_by(meter: Meter | None, is_in_use: Callable[[], bool] = lambda: True) -> Iterator[None]:
    """Let what the block starts know the attempt after its end, as a kept `asyncio.Runner` must."""
    before = _loan.set(None if meter is None else _Loan(meter, is_in_use))
    try:
        yield
    finally:
        _loan.reset(before)


def for_job(job: Callable[..., T]) -> Callable[..., T]:
    """Return a pool's job that works in the schema of the task that submits it."""
    is_named = (loan := _loan.get()) is not None and not loan.is_in_use()
    return with_current_schema(job) if current_meter() or is_named else for_thread(job)


def for_thread(run: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that begins in the calling task's schema, and may query it until the attempt ends.

    Afterwards its thread may serve other tenants, as that of a pool does.
    """
    loan, running = _loan.get(), current_meter()
    if (meter := running or (loan and loan.meter)) is None or (caller := tenant_connection()) is None:
        return run
    if caller.schema_name == public_schema() and (running or not (loan and loan.is_in_use())):
        return run

    def borrow(*args: Any, **kwargs: Any) -> Any:
        connection = tenant_connection()
        # A copy, so that `tenant_context()` with the task's own object counts as naming the schema.
        connection.set_tenant(inherited := copy(connection.tenant), connection.include_public_schema)

        def guard(execute: Callable[..., Any], *query: Any) -> Any:
            if connection.tenant is inherited and meter.claim_token is None:
                raise InvalidTenant("the task of this thread or loop has ended: use schema_context()")
            return execute(*query)

        connection.execute_wrappers.append(guard)
        try:
            with lent_by(meter, lambda: connection.tenant is inherited):
                return run(*args, **kwargs)
        finally:
            # Not by `execute_wrapper()`, which removes the last one: a receiver may have added its own.
            connection.execute_wrappers.remove(guard)

    return with_current_schema(borrow)


def create_connection(create: Callable[..., Any], handler: object, alias: str) -> Any:
    """Wrap Django's method, so that a connection of a task's event loop begins in the task's schema."""
    if (tasks := followed.get()) is None or tasks.alias != alias or not has_running_loop():
        return create(handler, alias)
    with content_types.kept():
        connection = create(handler, alias)
        connection.set_tenant(tasks.tenant, tasks.include_public_schema)
    return connection


@cache
def separate_blocks() -> None:
    """Make the blocks and decorators of django-tenants return to their own connection's schema.

    It keeps the previous schema in a list on the class, or on the decorator, which all threads share.
    """
    if not apps.is_installed("django_tenants"):
        return
    if hasattr(mixin := resolve_name(BLOCK), "_previous_tenant"):
        mixin._previous_tenant = _PreviousTenants(mixin._previous_tenant)
    for decorator in map(resolve_name, DECORATORS):
        decorator._recreate_cm = partialmethod(copy)


class _PreviousTenants:
    """A stack for each connection. `shared` has the blocks that were entered before, as around `drain()`."""

    def __init__(self, shared: Any) -> None:
        self._shared = shared

    def append(self, tenant: object) -> None:
        self._own().append(tenant)

    def pop(self) -> object:
        return (self._own() or self._shared).pop()

    def _own(self) -> list[object]:
        own: list[object] = vars(tenant_connection()).setdefault("_tenantfair_previous_tenants", [])
        return own
