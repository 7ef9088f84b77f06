"""Lets `celery beat` finish sending a task before it stops.

Beat saves its schedule inside a signal handler. django-celery-beat does that on Django's connection, so the
handler would wait forever for the enqueue that it has interrupted.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from types import FrameType
from typing import Final

from django.db import connections

_STOPS: Final = (signal.SIGTERM, signal.SIGINT)
# During a send, the signals that wait for its end.
_deferred: Final[ContextVar[list[int]]] = ContextVar("tenantfair_celery_deferred_stop")


def defer_stops(**_: object) -> None:
    """Make beat's signal handlers wait for `sending()`. It receives `beat_init`."""
    for number in _STOPS:
        if callable(handler := signal.getsignal(number)) and handler.__module__ == "celery.apps.beat":
            signal.signal(number, partial(_on_stop, handler))


@contextmanager
def sending() -> Iterator[None]:
    """Defer a stop of beat until the block ends. It has no effect in other programs."""
    deferred: list[int] = []
    token = _deferred.set(deferred)
    try:
        yield
    finally:
        _deferred.reset(token)
        if deferred:
            connections.close_all()  # a second signal may have left one in the middle of a query
            sys.exit()  # beat saves its schedule as it exits


def _on_stop(handler: Callable[..., object], number: int, frame: FrameType | None) -> None:
    for each in _STOPS:
        # A second signal ends a send or a save that hangs.
        signal.signal(each, lambda *_: sys.exit())
    if (deferred := _deferred.get(None)) is None:
        handler(number, frame)
    else:
        deferred.append(number)
        if len(deferred) > 1:  # the second signal came before its handler was replaced
            sys.exit()
