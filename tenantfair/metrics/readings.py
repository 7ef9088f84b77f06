"""Reads the sources of a scrape side by side, and waits for them for a limited time."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future, wait
from typing import Generic, TypeVar

K = TypeVar("K")
T = TypeVar("T")


class Readings(Generic[K, T]):
    """Calls `read(source)` in threads. Scrapes that overlap share a call, also one that hangs."""

    def __init__(self, read: Callable[[K], T], thread_name: str) -> None:
        self._read = read
        self._thread_name = thread_name
        self._lock = threading.Lock()
        self._latest: dict[K, Future[T]] = {}

    def take(self, sources: Iterable[K], seconds: float) -> dict[K, Future[T]]:
        """Return a reading of each source, once all are done or `seconds` have passed."""
        readings = {source: self._reading(source) for source in sources}
        wait(readings.values(), seconds)
        return readings

    def _reading(self, source: K) -> Future[T]:
        with self._lock:
            reading = self._latest.get(source)
            if reading is None or reading.done():
                reading = self._latest[source] = Future()
                # Use a daemon thread: a ThreadPoolExecutor would delay the exit of the process.
                thread = threading.Thread(
                    target=self._fulfil, args=[reading, source], name=self._thread_name, daemon=True
                )
                try:
                    thread.start()
                except RuntimeError as error:  # the system cannot start a thread
                    reading.set_exception(error)
            return reading

    def _fulfil(self, reading: Future[T], source: K) -> None:
        try:
            reading.set_result(self._read(source))
        except BaseException as error:  # the project's code runs here too
            reading.set_exception(error)
