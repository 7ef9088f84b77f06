"""Finds what makes a process unsafe to fork: a fork lacks its threads, and shares its sockets and files."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Collection
from contextlib import suppress
from typing import Final

import psutil

_DESCRIPTORS: Final = "/proc/self/fd"
_THREAD_END_SECONDS: Final = 1.0


def obstacle(own: Collection[int]) -> str | None:
    """Return why this process must not be forked, or None. Logs and the descriptors `own` may be open."""
    if not os.path.isdir(_DESCRIPTORS):
        return "this system does not list its open files"
    if others := [each for each in threading.enumerate() if each is not threading.current_thread()]:
        return f"loading it starts the thread {others[0].name!r}"
    import fcntl  # noqa: PLC0415 - Windows lacks it, and imports this module

    for descriptor in sorted(set(map(int, os.listdir(_DESCRIPTORS))) - {0, 1, 2, *own}):
        with suppress(OSError):  # it was that of the listing
            if not fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_APPEND:
                return f"loading it leaves {_describe(descriptor)} open"
    return "loading it starts a thread in native code" if _keeps_native_threads() else None


def _describe(descriptor: int) -> str:
    for each in psutil.Process().net_connections("inet"):
        if each.fd == descriptor and each.raddr:
            return f"a connection to port {each.raddr.port} of {each.raddr.ip}"
    target = os.readlink(f"{_DESCRIPTORS}/{descriptor}")
    return "a socket" if target.startswith("socket:") else target


def _keeps_native_threads() -> bool:
    """Return whether threads that Python does not know outlast a fork. OpenBLAS, in NumPy, ends its own."""
    process = psutil.Process()
    if process.num_threads() > 1:
        if (child := os.fork()) == 0:
            os._exit(0)
        with suppress(ChildProcessError):  # the fork server ignores SIGCHLD
            os.waitpid(child, 0)
    # A thread is still listed for a moment after it has been joined.
    give_up_at = time.monotonic() + _THREAD_END_SECONDS
    while process.num_threads() > 1 and time.monotonic() < give_up_at:
        time.sleep(0.01)
    return process.num_threads() > 1
