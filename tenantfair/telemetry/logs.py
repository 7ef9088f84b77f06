"""Logging that never raises.

A project's filter may expect a request, a handler's disk may be full, and a task's exception may raise while
it is formatted. None of that may keep a run's outcome from being stored.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partialmethod
from typing import Any, Final

# The alias and the message prefix of each thread. Not a context variable, because a task runs in an empty
# context; not a thread-local, because a worker replaces each thread that has used one.
_databases: Final[dict[int, tuple[str, str]]] = {}


@contextmanager
def naming_database(alias: str, *, in_message: bool) -> Iterator[None]:
    """Give this thread's records the attribute `database`, and start their messages with it if asked to."""
    thread = threading.get_ident()
    outer = _databases.get(thread)
    _databases[thread] = alias, f"[{alias}] " if in_message else ""
    try:
        yield
    finally:
        if outer is None:
            del _databases[thread]
        else:
            _databases[thread] = outer


def log_safely(
    logger: logging.Logger, level: int, message: str, *arguments: object, exc_info: Any = None, **options: Any
) -> None:
    """Log as `logger.log` does, but never raise. The traceback is dropped if it cannot be formatted."""
    if (named := _databases.get(threading.get_ident())) is not None:
        alias, prefix = named
        message = (prefix.replace("%", "%%") if arguments else prefix) + message
        options["extra"] = {"database": alias, **(options.get("extra") or {})}
    options.setdefault("stacklevel", 2)
    try:
        logger.log(level, message, *arguments, exc_info=exc_info, **options)
    except BaseException:  # code of the project or of a task's exception, which may raise anything
        with suppress(BaseException):
            logger.log(level, message, *arguments, **options)


class EventLog:
    """Logs named events with `log_safely()`. Each record has the attribute `event` and the bound `facts`."""

    def __init__(self, logger: logging.Logger, **facts: object) -> None:
        self._logger = logger
        self._facts = facts

    def log(
        self, level: int, event: str, message: str, *arguments: object, exc_info: Any = None, **facts: object
    ) -> None:
        """Log one event. `facts` become attributes of the record."""
        extra = {"event": event, **self._facts, **facts}
        log_safely(self._logger, level, message, *arguments, exc_info=exc_info, extra=extra, stacklevel=3)

    debug = partialmethod(log, logging.DEBUG)
    info = partialmethod(log, logging.INFO)
    warning = partialmethod(log, logging.WARNING)
    error = partialmethod(log, logging.ERROR)
    critical = partialmethod(log, logging.CRITICAL)


def own_loggers() -> list[logging.Logger]:
    names = [name for name in list(logging.root.manager.loggerDict) if name.partition(".")[0] == "tenantfair"]
    return list(map(logging.getLogger, names))
