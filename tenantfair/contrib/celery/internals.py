"""The private attributes of Celery's objects that this package uses. The tracer has a module of its own."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import Any

from celery import Celery
from celery._state import _get_active_apps
from celery.fixups.django import DjangoFixup


@contextmanager
def without_django_fixup(app: Celery) -> Iterator[None]:
    """Keep Celery from setting Django up again, and from closing its connections around every task."""
    inert = SimpleNamespace(validate_models=lambda: None, install=lambda: None)
    with ExitStack() as stack:
        # Signals reach the fixups of all apps in the process.
        for fixup in [fixup for each in {app, *_get_active_apps()} for fixup in each._fixups]:
            if isinstance(fixup, DjangoFixup):
                stack.callback(setattr, fixup, "worker_fixup", fixup._worker_fixup)
                fixup.worker_fixup = inert
        yield


def is_cached(result: Any) -> bool:
    """Return whether an `AsyncResult` knows its end without asking the backend."""
    return result._cache is not None


def cache(result: Any, meta: dict[str, Any]) -> None:
    """Give an `AsyncResult` its end."""
    result._maybe_set_cache(meta)
