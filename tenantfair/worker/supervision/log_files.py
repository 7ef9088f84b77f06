"""Finds the log handlers that lose lines if several processes have them."""

from __future__ import annotations

import logging
import os
import re
from functools import cache
from logging.handlers import BaseRotatingHandler, RotatingFileHandler


@cache
def rotating_files() -> tuple[str, ...]:
    """Return each file that this process rotates by itself, with the class of its handler."""
    loggers = [logging.root, *logging.root.manager.loggerDict.copy().values()]
    handlers = [handler for logger in loggers for handler in getattr(logger, "handlers", ())]
    # A `QueueHandler` has a listener.
    handlers += [each for one in handlers for each in getattr(getattr(one, "listener", None), "handlers", ())]
    return tuple(
        sorted({f"{each.baseFilename} ({type(each).__name__})" for each in handlers if _is_unsafe(each)})
    )


def _is_unsafe(handler: logging.Handler) -> bool:
    # A subclass that takes a lock has an `emit()` of its own.
    if not isinstance(handler, BaseRotatingHandler) or type(handler).emit is not BaseRotatingHandler.emit:
        return False
    if isinstance(handler, RotatingFileHandler) and not (handler.maxBytes and handler.backupCount):
        return False
    return str(os.getpid()) not in re.findall(r"\d+", os.path.basename(handler.baseFilename))
