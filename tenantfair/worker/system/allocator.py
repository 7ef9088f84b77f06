"""Makes glibc's allocator return the memory that tasks have freed. Without glibc, it does nothing.

glibc gives each thread a heap, and keeps what is freed below the heap's last live block. Threads take tasks
in turn, so every heap would grow to the size of the largest task. Fewer heaps would cure that too, but
threads that allocate without the GIL would then wait for each other.
"""

from __future__ import annotations

import ctypes
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Final

from tenantfair.worker.system.memory import resident_bytes

# The parameters of `mallopt()`, from malloc.h.
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
# How much a thread's heap may keep at its end, which `malloc_trim()` spares. glibc would allow 64 MiB.
_HEAP_END_BYTES: Final = 16 << 20
# glibc stops adapting both thresholds once one is set. This is the highest that it would choose.
_MMAP_BYTES: Final = 32 << 20
# Less growth than this is not worth a trim.
_GROWTH_BYTES: Final = 32 << 20
# The size is read when a task has ended, but not more often or more seldom than this.
_SHORTEST_PAUSE: Final = 0.05
_LONGEST_PAUSE: Final = 1.0
# A trim locks each heap in turn. Unless the process grows, trims take at most this share of the time.
_SHARE_OF_TIME: Final = 0.01

_task_ended: Final = threading.Event()


@contextmanager
def returning_memory() -> Iterator[None]:
    """Return freed memory in a thread while the block runs. The thresholds that it sets outlast the block."""
    stopped = threading.Event()
    if (glibc := _glibc()) is not None:
        # A 32-bit glibc refuses the first call.
        if not _is_tuned() and glibc.mallopt(_M_MMAP_THRESHOLD, _MMAP_BYTES):
            glibc.mallopt(_M_TRIM_THRESHOLD, _HEAP_END_BYTES)
        with suppress(RuntimeError):  # the system has no thread
            threading.Thread(target=_watch, args=[stopped], name="tenantfair-memory", daemon=True).start()
    try:
        yield
    finally:
        stopped.set()
        _task_ended.set()


def note_task_end() -> None:
    """Have the size of the process read soon, and return at once."""
    if not _task_ended.is_set():
        _task_ended.set()


def size_above(limit: int) -> int | None:
    """Return the resident set size if it exceeds `limit` even without the memory that can be returned."""
    with suppress(OSError):  # tasks have used up the file descriptors
        if resident_bytes() > limit:
            _trim()
            return size if (size := resident_bytes()) > limit else None
    return None


def _watch(stopped: threading.Event) -> None:
    # The smallest size ever, and the smallest since the last trim.
    smallest = lowest = resident_bytes()
    repeat_at = 0.0
    while not stopped.wait(_SHORTEST_PAUSE):
        _task_ended.wait(_LONGEST_PAUSE)
        _task_ended.clear()
        with suppress(OSError):  # tasks have used up the file descriptors
            size = resident_bytes()
            smallest, lowest = min(smallest, size), min(lowest, size)
            # A task that was running at the last trim frees its memory without any further growth.
            may_have_freed = size > smallest + _GROWTH_BYTES and time.monotonic() >= repeat_at
            if size > lowest + _GROWTH_BYTES or may_have_freed:
                began = time.thread_time()
                _trim()
                repeat_at = time.monotonic() + (time.thread_time() - began) / _SHARE_OF_TIME
                lowest = resident_bytes()


def _trim() -> None:
    if (glibc := _glibc()) is not None:
        glibc.malloc_trim(ctypes.c_size_t(0))  # ctypes releases the GIL meanwhile


def _is_tuned() -> bool:
    has_variable = any(name.startswith("MALLOC_") for name in os.environ)
    return has_variable or "glibc.malloc." in os.environ.get("GLIBC_TUNABLES", "")


@cache
def _glibc() -> ctypes.CDLL | None:
    try:
        return ctypes.CDLL(None) if os.confstr("CS_GNU_LIBC_VERSION") else None
    except (OSError, ValueError):  # another C library, or a static build
        return None
