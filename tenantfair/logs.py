"""Logging that never raises.

A project's filter may expect a request, a handler's disk may be full, and a task's exception may raise while
it is formatted. None of that may keep a run's outcome from being stored.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Any


def log_safely(
    logger: logging.Logger, level: int, message: str, *arguments: object, exc_info: Any = None, **options: Any
) -> None:
    """Log as `logger.log` does, but never raise. The traceback is dropped if it cannot be formatted."""
    try:
        logger.log(level, message, *arguments, exc_info=exc_info, stacklevel=2, **options)
    except BaseException:  # code of the host or of a task's exception, which may raise anything
        with suppress(BaseException):
            logger.log(level, message, *arguments, stacklevel=2, **options)
