"""Tells Ctrl-C from a `KeyboardInterrupt` that a task raises, where tasks run in their caller's thread."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from threading import Event
from types import FrameType


@contextmanager
def noted() -> Iterator[Event]:
    """Yield an event that is set if SIGINT raises `KeyboardInterrupt` during the block."""
    pressed, handler = Event(), signal.getsignal(signal.SIGINT)
    if not callable(handler):
        yield pressed
        return

    def note(number: int, frame: FrameType | None) -> None:
        try:
            handler(number, frame)
        except KeyboardInterrupt:
            pressed.set()
            raise

    with suppress(ValueError):  # this is not the main thread, so it gets no signals
        signal.signal(signal.SIGINT, note)
    try:
        yield pressed
    finally:
        if signal.getsignal(signal.SIGINT) is note:
            signal.signal(signal.SIGINT, handler)
