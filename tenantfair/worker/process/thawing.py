"""Replaces a lone worker's process at the watchdog's signal, although a C call holds the GIL.

A handler of the `signal` module would wait for the GIL. A ctypes callback runs at once in the thread that
holds it. Any other thread waits inside the callback, so that the next signal goes to another.

Those threads may have been interrupted inside the GIL's own mutex or condition variable. After that, passing
the GIL on can block for ever, and any bytecode may pass it on. So the callback is only a chain of iterators
over C functions. It decides nothing: it notes the worker's state, and the next process acts on that.
"""

from __future__ import annotations

import ctypes
import os
import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple

from tenantfair.worker.pool import ThreadPool
from tenantfair.worker.process.signals import StopRequests
from tenantfair.worker.process.watchdog_process import REPLACE_SIGNAL

_VARIABLE: Final = "TENANTFAIR_FROZEN"
# Plain attributes only, because a property is bytecode.
_NOTE: Final = _VARIABLE + "={0.tasks_left} {1.own} {1.reader}"
_PIPE_BYTES: Final = 65_536
# Keeps the handlers alive, because the C library holds no reference to them.
_handlers: list[Any] = []


class Note(NamedTuple):
    """What a frozen worker had left of `--max-tasks`, and whether it was asked to stop."""

    tasks_left: int | None
    is_asked_to_stop: bool


def prepare(
    command: Sequence[str], environment: Mapping[str, str], folder: str, pool: ThreadPool, stops: StopRequests
) -> None:
    """Have the watchdog's signal execute `command`. If that fails, the watchdog kills the process."""
    libc = ctypes.PyDLL(None)  # unlike CDLL and `os.chdir()`, it keeps the GIL
    note = ctypes.create_string_buffer(256)
    arguments = _strings([*map(os.fsencode, command)])
    variables = _strings(
        [ctypes.addressof(note), *(os.fsencode("=".join(each)) for each in environment.items())]
    )
    steps: Iterator[object] = chain(
        map(setattr, [note], ["value"], map(str.encode, map(_NOTE.format, [pool], [stops]))),
        map(os.set_inheritable, [stops.reader], [True]),
        map(libc.chdir, [os.fsencode(folder)]),
        map(libc.execve, [arguments[0]], [arguments], [variables]),
    )
    _handlers.append((handler := ctypes.CFUNCTYPE(None)(partial(list, steps)), note))
    libc.signal(int(REPLACE_SIGNAL), handler)


def take_note() -> Note | None:
    """Return the note of the frozen worker that this process has replaced, if it has."""
    if (text := os.environ.pop(_VARIABLE, None)) is None:
        return None
    tasks_left, stops, reader = text.split()
    # A signal that came during the freeze was not counted, but its number is in the wake-up pipe.
    unread = b""
    with suppress(BlockingIOError):
        unread = os.read(int(reader), _PIPE_BYTES)
    os.close(int(reader))
    is_asked_to_stop = stops != "0" or signal.SIGTERM in unread or signal.SIGINT in unread
    return Note(None if tasks_left == "None" else int(tasks_left), is_asked_to_stop)


def _strings(values: Sequence[bytes | int]) -> ctypes.Array[ctypes.c_char_p]:
    """Return a C array of strings that ends with NULL."""
    return (ctypes.c_char_p * (len(values) + 1))(*map(ctypes.c_char_p, values))
