"""Tells whether tasks have used thread-locals in this thread, so that it must not serve another tenant.

Python has no interface for this, and starting a thread costs more than the rest of a short run. Recent
CPython gives each thread a sentinel object, and every `threading.local` that the thread has read or written
holds one weak reference to it. Counting these references counts the thread-locals in use. That is an
implementation detail, so each thread first tests it; where the test fails, the thread always counts as used.
"""

from __future__ import annotations

import gc
import threading
import weakref

from django.db import connections


class ThreadLocalWatch:
    """Watches the thread that creates it. Create it before the thread does anything else."""

    def __init__(self) -> None:
        self._probe = threading.local()
        self._sentinel = _sentinel_of(self._probe)
        if not self._counts_exactly():
            self._sentinel = None
        # Django's own thread-local of connections does not count: the worker empties it after each task.
        connections.all(initialized_only=True)
        self._clean = self._usage()

    def is_clean(self) -> bool:
        """Return whether it is certain that nothing has been stored in this thread since."""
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
    watchers = [one for found in gc.get_referents(probe) if isinstance(found, set) for one in found]
    return watchers[0] if len(watchers) == 1 and isinstance(watchers[0], weakref.ref) else None
