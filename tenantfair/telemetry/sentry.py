"""Sends failures to Sentry, and gives each attempt a scope with its run's tags."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from typing import Any, Final

# The identifier of `tenantfair.contrib.sentry.TenantFairIntegration`.
INTEGRATION: Final = "tenantfair"


def is_enabled() -> bool:
    """Return whether the project has enabled the integration, and so asked for tenant names."""
    if (sentry := sys.modules.get("sentry_sdk")) is not None:
        with suppress(Exception):
            return sentry.get_client().get_integration(INTEGRATION) is not None
    return False


def attempt_scope(facts: Mapping[str, Any]) -> AbstractContextManager[object]:
    """Return a context manager that enters a copy of this thread's isolation scope, tagged with `facts`.

    The copy has the project's own tags, but no breadcrumbs and a trace of its own.
    """
    try:
        from sentry_sdk.scope import Scope, use_isolation_scope

        scope = Scope.get_isolation_scope().fork()
        scope.clear_breadcrumbs()
        scope.set_new_propagation_context()
        _tag(scope, facts)
    except Exception:
        return nullcontext()
    return use_isolation_scope(scope)


@contextmanager
def capturing(error: BaseException, facts: Mapping[str, Any]) -> Iterator[None]:
    """Send `error` as one event, tagged with `facts`, around a block that logs it.

    sentry-sdk 3 makes no event of a log record by default. Version 2 does, and drops the duplicate.
    """
    if (sentry := sys.modules.get("sentry_sdk")) is None:
        yield
        return
    with ExitStack() as stack:
        with suppress(Exception):
            _tag(stack.enter_context(sentry.new_scope()), facts)
        yield
        with suppress(BaseException):
            sentry.capture_exception(error)


def flush(seconds: float) -> None:
    """Wait up to `seconds` for Sentry's thread to send its events."""
    if (sentry := sys.modules.get("sentry_sdk")) is not None:
        with suppress(Exception):
            sentry.flush(timeout=seconds)


def _tag(scope: Any, facts: Mapping[str, Any]) -> None:
    for name, value in facts.items():
        if value is not None:
            scope.set_tag(f"tenantfair.{name}", value)
