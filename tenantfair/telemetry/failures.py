"""Reports a permanently failed run: one record for each log handler, and one event for Sentry."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from tenantfair.telemetry import otel, sentry
from tenantfair.telemetry.logs import log_safely

# The logger of the task framework in Django, and in the backport.
FRAMEWORK_LOGGERS: Final = ("django.tasks", "django_tasks")

_reported: Final[ContextVar[tuple[logging.Logger, BaseException] | None]] = ContextVar(
    "tenantfair_reported_failure", default=None
)


def report_failure(
    logger: logging.Logger,
    message: str,
    *arguments: object,
    error: BaseException,
    extra: Mapping[str, Any],
    tenant_id: str | None = None,
    level: int = logging.ERROR,
) -> None:
    """Log `error` with its traceback and send it to Sentry if the project uses that; never raises.

    `error` must be safe to format: see `core.errors`. Only Sentry's integration gets `tenant_id`.
    """
    with sentry.capturing(error, {**extra, "tenant": tenant_id} if sentry.is_enabled() else extra):
        log_safely(logger, level, message, *arguments, exc_info=error, extra=extra)


def flush_reports(seconds: float) -> None:
    """Wait up to `seconds` for Sentry events and spans to be sent, before an exit that runs no exit hooks."""
    deadline = time.monotonic() + seconds
    sentry.flush(seconds)
    otel.flush(max(0.0, deadline - time.monotonic()))


@contextmanager
def already_reported(logger: logging.Logger, error: BaseException) -> Iterator[None]:
    """Keep the framework's own record of a failure from the handlers that got the one from `logger`.

    Its other handlers, such as Django's mail to ADMINS, still get it, with `error` as the exception.
    """
    for name in FRAMEWORK_LOGGERS:
        logging.getLogger(name).addFilter(_deliver_once)
    token = _reported.set((logger, error))
    try:
        yield
    finally:
        _reported.reset(token)


def quiet_framework(ours: logging.Logger) -> None:
    """Turn off the framework's lines for each start and end, if they only go where those of `ours` do."""
    line = logging.makeLogRecord({"levelno": logging.INFO})
    served = [*map(_destination, _handlers(ours, line))] if ours.isEnabledFor(logging.INFO) else []
    for theirs in map(logging.getLogger, FRAMEWORK_LOGGERS):
        if (
            served
            and not theirs.level
            and all(_destination(each) in served for each in _handlers(theirs, line))
        ):
            theirs.setLevel(logging.WARNING)


def _deliver_once(record: logging.LogRecord) -> bool:
    reported = _reported.get()
    if reported is None or record.levelno < logging.ERROR:
        return True
    ours, error = reported
    record.exc_info = (type(error), error, error.__traceback__)
    served = []
    if ours.isEnabledFor(record.levelno):
        served = [*map(_destination, _handlers(ours, record))] or [_destination(logging.lastResort)]
    for handler in _handlers(logging.getLogger(record.name), record):
        if _destination(handler) not in served:
            handler.handle(record)
    return False


def _handlers(logger: logging.Logger, record: logging.LogRecord) -> list[logging.Handler]:
    """Return the handlers that a record of this level reaches through `logger`."""
    own = [handler for handler in logger.handlers if record.levelno >= handler.level]
    return own + _handlers(logger.parent, record) if logger.propagate and logger.parent else own


def _destination(handler: logging.Handler | None) -> object:
    """Return what a handler writes to: two handlers on one console would show a failure twice."""
    return getattr(handler, "stream", None) or handler
