"""Carries the trace context of an enqueue, and opens the span of an attempt (decision 0043).

The stored context is the W3C `traceparent`, then a space and the `tracestate` if there is one.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Hashable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cache
from typing import TYPE_CHECKING, Final

from tenantfair.telemetry.logs import EventLog

if TYPE_CHECKING:
    from opentelemetry.context import Context
    from opentelemetry.trace import Span, Tracer, TracerProvider

log = EventLog(logging.getLogger("tenantfair.tracing"))

Attributes = Mapping[str, str | int | float]

# The length that W3C asks every system to pass on. A request's headers can hold far more.
_LONGEST_STATE: Final = 512

# By attempt, so that the worker can end the span of a task whose thread is stuck.
_open_spans: Final[dict[Hashable, Span]] = {}


def current_context() -> str | None:
    """Return the context of the current span as it is stored, or None outside a span."""
    if (trace := sys.modules.get("opentelemetry.trace")) is None:
        return None
    try:
        if not trace.get_current_span().get_span_context().is_valid:
            return None
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

        headers: dict[str, str] = {}
        TraceContextTextMapPropagator().inject(headers)
        parent, state = headers["traceparent"], headers.get("tracestate", "")
    except Exception as error:
        _warn(error)
        return None
    return f"{parent} {state}" if 0 < len(state) <= _LONGEST_STATE and state.isprintable() else parent


def is_enabled() -> bool:
    """Return whether the project has set a tracer provider."""
    if (trace := sys.modules.get("opentelemetry.trace")) is None:
        return False
    try:
        return not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)
    except Exception as error:
        _warn(error)
        return False


def start_span(attempt: Hashable, name: str, stored_context: str | None, attributes: Attributes) -> None:
    """Start the span of `attempt` unless it is open, and make it current in this `contextvars` context."""
    try:
        from opentelemetry import context, trace

        if (span := _open_spans.get(attempt)) is None:
            parent = _parse(stored_context)
            origin = trace.get_current_span(parent).get_span_context()
            span = _open_spans[attempt] = _tracer(trace.get_tracer_provider()).start_span(
                name,
                parent,
                trace.SpanKind.CONSUMER,
                attributes,
                links=[trace.Link(origin)] if origin.is_valid else [],
            )
        context.attach(trace.set_span_in_context(span))
    except BaseException as error:  # the project's samplers and processors run here
        _warn(error)


def end_span(attempt: Hashable, attributes: Attributes) -> None:
    """End the span of `attempt` if it is open. It has failed if `attributes` has an `error.type`."""
    if (span := _open_spans.pop(attempt, None)) is None:
        return
    try:
        from opentelemetry.trace import StatusCode

        span.set_attributes(attributes)
        if "error.type" in attributes:
            span.set_status(StatusCode.ERROR)
        span.end()
    except BaseException as error:  # the project's processors and exporters run here
        _warn(error)


def uninstrumented() -> AbstractContextManager[object]:
    """Return a context manager in which auto-instrumentation makes no spans."""
    utils = sys.modules.get("opentelemetry.instrumentation.utils")
    return getattr(utils, "suppress_instrumentation", nullcontext)()


def flush(seconds: float) -> None:
    """Wait up to `seconds` for the ended spans to be exported."""
    if not is_enabled():
        return
    provider = sys.modules["opentelemetry.trace"].get_tracer_provider()

    def export() -> None:
        with suppress(Exception):
            provider.force_flush(int(seconds * 1000))

    # In a thread, because the SDK's batch processor ignores the time limit.
    thread = threading.Thread(target=export, name="tenantfair-flush", daemon=True)
    with suppress(RuntimeError):  # the system has no thread
        thread.start()
        thread.join(seconds)


@cache
def _tracer(provider: TracerProvider) -> Tracer:
    return provider.get_tracer("tenantfair")


def _parse(stored: str | None) -> Context:
    """Return the stored context, or an empty one if it is missing or malformed."""
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    parent, _, state = (stored or "").partition(" ")
    return TraceContextTextMapPropagator().extract({"traceparent": parent, "tracestate": state})


_warned: Final[set[type]] = set()


def _warn(error: BaseException) -> None:
    """Log each class of error once: it would otherwise come with every run."""
    if type(error) not in _warned:
        _warned.add(type(error))
        message = "OpenTelemetry raised an error; runs go on without their spans"
        log.warning("tracing_failed", message, exc_info=error)
