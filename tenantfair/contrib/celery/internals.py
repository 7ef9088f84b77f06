"""Lists the private names of Celery and kombu that this package uses, and wraps some of those uses."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import Any

from celery import Celery, _state, shared_task
from celery.backends.base import DisabledBackend
from celery.fixups.django import DjangoFixup
from celery.local import maybe_evaluate

from tenantfair.db.internals import Use


def used(app: Celery) -> Iterator[Use]:
    """Yield the private names that this package reads or overrides, for the check and for workers."""
    yield Use("celery._state", "_get_active_apps _on_app_finalizers")
    yield Use("celery.Celery", "_fixups _pending _tasks", lambda _: app)
    yield Use("celery.app.trace.TraceInfo", "_log_error")
    if fixups := [each for each in getattr(app, "_fixups", ()) if isinstance(each, DjangoFixup)]:
        yield Use("celery.fixups.django.DjangoFixup", "_worker_fixup", lambda _: fixups[0])
    yield Use(
        "celery.result.AsyncResult",
        "_cache _maybe_set_cache",
        lambda kind: kind("id", DisabledBackend(app), app=app),
    )
    yield Use(
        "celery.backends.base.BaseKeyValueStoreBackend",
        "_delete_group _ensure_not_eager _forget _get_result_meta _get_task_meta_for _restore_group"
        " _save_group _store_result",
    )
    yield Use("kombu.transport.virtual.Channel", "_inplace_augment_message _lookup")
    yield Use("kombu.transport.virtual.Transport", "_deliver")


def other_apps(app: Celery) -> list[Celery]:
    return [each for each in list(_state._get_active_apps()) if each is not app]


def task_adders() -> set[Callable[[Celery], object]]:
    """Return the functions with which `finalize()` gives an app the tasks of all apps."""
    return set(_state._on_app_finalizers)


def tasks_so_far(app: Celery) -> dict[str, Any]:
    """Return the tasks by name. `app.tasks` would finalize the app before all its receivers exist."""
    if app.autofinalize and not app.finalized:
        for add in task_adders():
            # Those of the decorators, which `finalize()` can repeat without an effect.
            if getattr(add, "__module__", None) in (shared_task.__module__, Celery.__module__):
                add(app)
        for task in list(app._pending):
            maybe_evaluate(task)
    return dict(sorted(app._tasks.items()))


@contextmanager
def without_django_fixup(app: Celery) -> Iterator[None]:
    """Keep Celery from setting Django up again, and from closing its connections around every task."""
    inert = SimpleNamespace(validate_models=lambda: None, install=lambda: None)
    with ExitStack() as stack:
        # Signals reach the fixups of all apps in the process.
        for fixup in [fixup for each in {app, *other_apps(app)} for fixup in each._fixups]:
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
