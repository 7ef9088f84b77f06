"""Calls the project's code about a run: with the run's tenant, and with each error logged and counted."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from typing import Any, Final, TypeAlias

from django.dispatch import Signal

from tenantfair import metrics
from tenantfair.compat import task_backends
from tenantfair.core.errors import bounded
from tenantfair.db import scopes
from tenantfair.db.tenant_schemas import tenant_connection
from tenantfair.db.transactions import all_kept_usable
from tenantfair.telemetry.logs import log_safely
from tenantfair.tenants import TENANTLESS, run_tenant, tenant_from, tenant_text

logger = logging.getLogger("tenantfair.execution")

# Returns the attributes of the log record. It is called only after an error.
Facts: TypeAlias = Callable[[], Mapping[str, Any]]

# Whether this is a thread of `keeping_scope()` that is in no backend's context yet.
_is_new_thread: Final = ContextVar("tenantfair_is_new_thread", default=False)
# Whether the run's schema of django-tenants could not be entered.
_lacks_schema: Final = ContextVar("tenantfair_lacks_schema", default=False)


def count_error() -> None:
    """Count an error of the project's code that is logged elsewhere."""
    metrics.increment("tenantfair_worker_events_total", event="hook_error")


def report(error: BaseException, facts: Facts = dict, log: logging.Logger = logger) -> None:
    """Log and count an error of a receiver or a hook."""
    count_error()
    extra = {"event": "receiver_left", **facts()}
    subject = f"Run {extra['run_id']}: a" if "run_id" in extra else "A"
    message = "%s signal receiver or a hook has raised an exception"
    log_safely(log, logging.ERROR, message, subject, exc_info=bounded(error), extra=extra)


@contextmanager
def reporting(
    facts: Facts = dict, kind: type[BaseException] = Exception, log: logging.Logger = logger
) -> Iterator[None]:
    """Report an error of this `kind` instead of raising it."""
    try:
        yield
    except kind as error:
        report(error, facts, log)


def note_failed_context() -> None:
    """Note for the rest of this `contextvars` context that the backend's own could not be entered."""
    if (connection := tenant_connection()) is not None:
        connection.set_schema_to_public()
        _lacks_schema.set(True)


def may_call(facts: Facts = dict) -> bool:
    """Return whether receivers and hooks may be called. If they would work in another schema, log that."""
    if _lacks_schema.get():
        log_skipped(facts())
    return not _lacks_schema.get()


def log_skipped(facts: Mapping[str, Any]) -> None:
    message = "The schema of %s cannot be entered, so its receivers and hooks are not called"
    subject = f"run {facts['run_id']}" if "run_id" in facts else "a run"
    log_safely(logger, logging.WARNING, message, subject, extra={"event": "receivers_skipped", **facts})


def send(signal: Signal, sender: object, facts: Facts = dict, /, **arguments: Any) -> None:
    """Send `signal` to all its receivers, and report each `Exception` that they raise."""
    if not may_call(facts):
        return
    for _, answer in signal.send_robust(sender, **arguments):
        if isinstance(answer, Exception):
            report(answer, facts)


def attempt_context(backend: object, tenant_id: str | None) -> AbstractContextManager[None]:
    """Return the backend's context. A run's alias may belong to a backend of another package on this host."""
    return backend.attempt_context(tenant_id) if hasattr(backend, "attempt_context") else nullcontext()


@contextmanager
def working_for(tenant_id: str | None, backend_alias: str, *, has_caller: bool = True) -> Iterator[None]:
    """Run the block with a run's tenant and in its backend's context, whose errors are only reported.

    So the runs of a tenant whose schema is gone can still be cancelled, though `send()` then calls nobody.
    With `has_caller`, the context is not entered if the caller is in it, because leaving it may reset what
    the caller has set up. Any other caller needs `keeping_scope()` around this.
    """
    is_entered = has_caller and not _is_new_thread.get() and _is_callers(tenant_id, backend_alias)
    with run_tenant(tenant_id), scopes.restored(), ExitStack() as stack:
        stack.callback(_is_new_thread.reset, _is_new_thread.set(False))
        stack.callback(_lacks_schema.reset, _lacks_schema.set(False))
        if not is_entered and backend_alias in task_backends:
            try:
                stack.enter_context(attempt_context(task_backends[backend_alias], tenant_id))
            except Exception as error:
                report(error)
                note_failed_context()
        yield
        with reporting():
            stack.close()


def keeping_scope(owners: Iterable[tuple[str | None, str]], function: Callable[[], object]) -> None:
    """Call a function that is `working_for()` these owners, and keep the caller's own scope and writes."""

    def in_thread() -> None:
        _is_new_thread.set(True)
        function()

    # The runs may be on another database than a transaction that the caller still has open.
    with all_kept_usable():
        if not _is_new_thread.get() and any(
            has_projects_context(alias) and not _is_callers(tenant_id, alias) for tenant_id, alias in owners
        ):
            scopes.call_in_thread(in_thread)
        else:
            function()


def has_projects_context(backend_alias: str) -> bool:
    """Return whether the project has written a backend's `attempt_context()`. Ours restore the scope."""
    with suppress(Exception):  # the alias is unknown here, or its backend has no context
        backend: Any = task_backends[backend_alias]
        return not backend.attempt_context.__module__.startswith("tenantfair.")
    return False


def _is_callers(tenant_id: str | None, backend_alias: str) -> bool:
    # The project's function may raise outside a request. `tenant()` enters no schema, so it does not count.
    with suppress(Exception), nullcontext() if tenant_connection() is None else tenant_from(None):
        backend: Any = task_backends[backend_alias]
        own = backend.default_tenant()
        return tenant_id == (None if own in (None, TENANTLESS) else tenant_text(own))
    return False
