"""The state of a task thread that outlives a task: its cache backends and its thread-locals.

`execution.connections` resets the database connections, and `execute()` the context variables.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import threading
import weakref
from contextlib import suppress

from django.core.cache import BaseCache, caches

from tenantfair import frameworks
from tenantfair.telemetry.logs import log_safely
from tenantfair.utils.own_connections import own_connections

logger = logging.getLogger("tenantfair.execution")


class SharedCaches:
    """The cache backends of the calling thread, for use by one task after another.

    Django keeps backends in context variables and each task starts in an empty context. Without this, each
    task would build its own backends and open its own connections.
    """

    def __init__(self) -> None:
        self._backends: dict[str, BaseCache] = {}
        for alias in caches:
            with suppress(Exception):  # a task that uses a misconfigured cache gets the error itself
                self._backends[alias] = caches[alias]

    def install(self) -> None:
        """Make these the backends of the current context."""
        for alias, backend in self._backends.items():
            caches[alias] = backend

    def close(self) -> None:
        """Tell the backends that a task has ended, as Django does after a request."""
        for backend in self._backends.values():
            try:
                backend.close()
            except Exception:  # a backend may raise anything; the others must still be closed
                log_safely(logger, logging.WARNING, "A cache of a task could not be closed", exc_info=True)


def has_running_loop() -> bool:
    """Return whether this thread is in an event loop, as Playwright leaves it."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class ThreadLocalWatch:
    """Tells whether the calling thread has used a thread-local. Create it first thing in the thread.

    Such a thread must not serve another tenant, but starting a new one costs more than the rest of a short
    run. Recent CPython gives each thread a sentinel object, and every `threading.local` that the thread has
    read or written holds one weak reference to it, so these references can be counted. Because that is an
    implementation detail, each thread tests it first. If the test fails, the thread always counts as used.
    """

    def __init__(self) -> None:
        self._probe = threading.local()
        self._sentinel = _sentinel_of(self._probe)
        if not self._counts_exactly():
            self._sentinel = None
        # Django's own thread-local of connections does not count: the worker empties it after each task.
        own_connections()
        for framework in frameworks.enabled().values():
            framework.enter_thread()
        self._clean = self._usage()

    def is_clean(self) -> bool:
        """Return whether it is certain that nothing has been stored in this thread since the watch began."""
        return self._sentinel is not None and self._usage() == self._clean

    def _counts_exactly(self) -> bool:
        before = self._locals()
        second = threading.local()
        second.used = True
        return (before, self._locals()) == (1, 2)

    def _locals(self) -> int:
        return 0 if self._sentinel is None else weakref.getweakrefcount(self._sentinel())

    def _usage(self) -> tuple[int, ...]:
        """Count thread-locals, attributes of the thread object, and weak dictionaries keyed by it."""
        thread = threading.current_thread()
        return self._locals(), len(vars(thread)), weakref.getweakrefcount(thread)


def _sentinel_of(probe: threading.local) -> weakref.ref[object] | None:
    """Return the weak reference by which a thread-local that only this thread has used watches the thread."""
    probe.used = True
    watchers = [ref for member in gc.get_referents(probe) if isinstance(member, set) for ref in member]
    return watchers[0] if len(watchers) == 1 and isinstance(watchers[0], weakref.ref) else None
