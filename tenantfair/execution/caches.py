"""Cache backends that outlive a task, as they outlive a request."""

from __future__ import annotations

import logging
from contextlib import suppress

from django.core.cache import BaseCache, caches

from tenantfair.telemetry.logs import log_safely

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
