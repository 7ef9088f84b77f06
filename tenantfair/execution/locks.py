"""The locks that tasks share within a process: who waits for one, and those that an interruption has left."""

from __future__ import annotations

import linecache
import logging
import re
import sys
import threading
from contextlib import suppress
from typing import Final

_TAKES_LOCK: Final = re.compile(r"\.(acquire|__enter__)\(|^\s*with [\w.]+:")
_REENTRANT: Final = type(threading.RLock())


def waits_for_lock(thread: int | None) -> bool:
    """Return whether a thread appears to wait for a lock or a semaphore, by the line that it executes.

    Python offers no better way to tell. A wait for an event, a future or a thread does not count.
    """
    frame = sys._current_frames().get(thread or 0)
    if frame is not None and "wait" in frame.f_code.co_name:
        return frame.f_back is not None and frame.f_back.f_code.co_name == "acquire"
    line = "" if frame is None else linecache.getline(frame.f_code.co_filename, frame.f_lineno or 0)
    return _TAKES_LOCK.search(line) is not None


def release_logging_locks() -> None:
    """Release the locks of `logging` that this thread still holds after an interruption.

    Before Python 3.13 they are taken outside a `try` block. The worker's own threads need them too.
    """
    loggers = [logging.root, *logging.root.manager.loggerDict.copy().values()]
    handlers = [handler for logger in loggers for handler in getattr(logger, "handlers", ())]
    locks = [getattr(handler, "lock", None) for handler in (*handlers, logging.lastResort)]
    for lock in (*locks, getattr(logging, "_lock", None)):
        # Only its owner can release a reentrant lock, so the loop ends once this thread no longer holds it.
        with suppress(RuntimeError):
            while isinstance(lock, _REENTRANT):
                lock.release()
