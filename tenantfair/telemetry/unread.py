"""Saves making log records that nothing would read.

Django's default logging enables INFO, and then drops the records unless DEBUG is on. The two that the task
framework makes for each run cost a short task's thread over a quarter of its time.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from functools import partial
from types import FunctionType, MethodType

from django.conf import settings
from django.utils.log import RequireDebugTrue


def skip_unread_records(logger: logging.Logger) -> None:
    """Let `logger` make no record below WARNING that nothing would read.

    It decides for each record and changes no level, so a reader that is added later gets them all.
    """
    vars(logger).setdefault("isEnabledFor", partial(_is_enabled, logger))


def _is_enabled(logger: logging.Logger, level: int) -> bool:
    return type(logger).isEnabledFor(logger, level) and (
        level >= logging.WARNING
        or _is_intercepted(logger)
        or any(_may_read(handler, level) for handler in _handlers(logger))
    )


def _is_intercepted(logger: logging.Logger) -> bool:
    """Return whether other code than a handler sees the records, as Sentry and other agents do."""
    steps = (logger.makeRecord, logger.handle, logger.callHandlers)
    functions = [step.__func__ if type(step) is MethodType else None for step in steps]
    return (
        bool(logger.filters)
        or logging.getLogRecordFactory() is not logging.LogRecord
        # A wrapper may copy a function's name and module, but not its type and globals.
        or any(type(each) is not FunctionType or each.__globals__ is not vars(logging) for each in functions)
    )


def _handlers(logger: logging.Logger) -> Iterator[logging.Handler]:
    yield from logger.handlers
    if logger.propagate and logger.parent is not None:
        yield from _handlers(logger.parent)


def _may_read(handler: logging.Handler, level: int) -> bool:
    is_for_debugging = bool(handler.filters) and type(handler.filters[0]) is RequireDebugTrue
    return level >= handler.level and (settings.DEBUG or not is_for_debugging)
