"""Wraps the functions of the standard library that start a thread, a job or a process, and one of Django's.

The wrappers are in place during `watching()`: in workers, and with django-tenants wherever a task runs or a
backend enters a schema, as for a cancel in a web process.

The system does not tell which thread has started a process, nor Python which has started a thread. Outside
an attempt, the wrappers only pass the call on.
"""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial, wraps
from multiprocessing.process import BaseProcess
from types import MethodType
from typing import Any, Final
from weakref import WeakKeyDictionary

from django.db.backends.signals import connection_created
from django.db.utils import ConnectionHandler

from tenantfair.db import content_types
from tenantfair.db.tenant_schemas import followed_by_loops, tenant_connection
from tenantfair.execution.connections.task import running
from tenantfair.execution.leftovers import owners, processes, schemas, threads
from tenantfair.execution.leftovers.owners import Helper, Owner
from tenantfair.runs.attempts.progress import current_meter, with_current_meter
from tenantfair.utils import process_table

# The position of `env` among the arguments of `Popen`.
_ENV_POSITION: Final = 10
# The threads that have run a job of each thread pool.
_pool_threads: Final[WeakKeyDictionary[object, set[int]]] = WeakKeyDictionary()
# Set while a pool may start a thread, which then serves all who use the pool.
_is_submitting: Final = ContextVar("tenantfair_is_submitting", default=False)


def _start_thread(start: Callable[..., None], thread: threading.Thread) -> None:
    owner = owners.current()
    is_foreign = thread.ident is None and not thread.name.startswith("tenantfair-")
    own = thread.run
    run = schemas.for_thread(own) if is_foreign and not _is_submitting.get() else own
    if is_foreign and (owner or (current_meter() and not _is_submitting.get()) or run is not own):
        # It must remain a method: Sentry takes its function, and calls that with the thread.
        vars(thread)["run"] = MethodType(partial(_run_thread, owner, with_current_meter(run)), thread)
    start(thread)


def _run_thread(owner: Owner | None, run: Callable[[], None], thread: threading.Thread) -> None:
    ident = threading.get_ident()
    vars(thread).pop("run", None)
    owners.helpers[ident] = Helper(owner, thread)
    _is_submitting.set(False)  # from Python 3.14 on, a thread can inherit it
    try:
        run()
    finally:
        owners.helpers.pop(ident, None)
        threads.close_own()


def _submit(submit: Callable[..., Any], pool: object, job: Any, /, *args: Any, **kwargs: Any) -> Any:
    owner = owners.current()
    # Other interpreters, which a subclass may use, take only what can be pickled.
    if type(pool).__module__ != "concurrent.futures.interpreter":
        idents = _pool_threads.setdefault(pool, set())
        job = partial(_run_job, Helper(owner), idents, with_current_meter(schemas.for_job(job)))
    before = _is_submitting.set(True)
    try:
        future = submit(pool, job, *args, **kwargs)
    finally:
        _is_submitting.reset(before)
    if owner is not None:
        owner.jobs.add(future)
        future.add_done_callback(owner.jobs.discard)
    return future


def _run_job(helper: Helper, idents: set[int], job: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Run a job for the attempt that has submitted it, whichever has started the pool's thread."""
    ident = threading.get_ident()
    idents.add(ident)
    before = owners.helpers.get(ident)
    owners.helpers[ident] = helper
    try:
        threads.before_job(helper)
        # With only one thread, the next job may rely on this one's session.
        with threads.returning_pooled(when=lambda: len(idents) > 1):
            return job(*args, **kwargs)
    finally:
        if before is None:
            owners.helpers.pop(ident, None)
        else:
            owners.helpers[ident] = before


def _popen(start: Callable[..., None], handle: subprocess.Popen[Any], /, *args: Any, **kwargs: Any) -> None:
    if (owner := owners.current()) is None:
        start(handle, *args, **kwargs)
        return
    caller = sys._getframe(2).f_globals.get("__name__")
    # A process of asyncio can only be used on its loop, and a task's own loop ends with the attempt.
    is_on_own_loop = caller == "asyncio.unix_events" and owner.control.loop_thread == threading.get_ident()
    is_private = is_on_own_loop or caller == "subprocess"
    with processes.starting(owner, handle, is_private=is_private) as mark:
        if len(args) <= _ENV_POSITION:
            given = os.environ if kwargs.get("env") is None else kwargs["env"]
            kwargs["env"] = {**given, process_table.MARK: mark}
        start(handle, *args, **kwargs)


def _start_process(start: Callable[..., None], handle: BaseProcess) -> None:
    owner = owners.current()
    with nullcontext() if owner is None else processes.starting(owner, handle):
        start(handle)


def _create_connection(create: Callable[..., Any], handler: object, alias: str) -> Any:
    connection = schemas.create_connection(create, handler, alias)
    running.on_create(connection)
    return connection


_WRAPPERS: Final[list[tuple[object, str, Callable[..., Any]]]] = [
    (threading.Thread, "start", _start_thread),
    (ThreadPoolExecutor, "submit", _submit),
    (subprocess.Popen, "__init__", _popen),
    (BaseProcess, "start", _start_process),
    (ConnectionHandler, "create_connection", _create_connection),
]
_RECEIVERS: Final = (running.on_connect, threads.on_connect)


class _Hooks:
    """Installs the wrappers and the receivers for the first user, and removes them after the last."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._users = 0
        self._installed: dict[tuple[object, str], Any] = {}

    def __enter__(self) -> None:
        with self._lock:
            self._users += 1
            if self._users > 1:
                return
            # From here on, threads can be in different schemas.
            content_types.cache_by_schema()
            for receiver in _RECEIVERS:
                connection_created.connect(receiver)
            for holder, name, wrapper in _WRAPPERS:
                if (holder, name) not in self._installed:
                    self._installed[holder, name] = _wrapped(getattr(holder, name), wrapper)
                    setattr(holder, name, self._installed[holder, name])

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._users -= 1
            if self._users:
                return
            for receiver in _RECEIVERS:
                connection_created.disconnect(receiver)
            for (holder, name), ours in list(self._installed.items()):
                # If a library has wrapped ours in turn, both stay.
                if getattr(holder, name) is ours:
                    setattr(holder, name, self._installed.pop((holder, name)).__wrapped__)


_hooks: Final = _Hooks()


@contextmanager
def watching() -> Iterator[None]:
    """Notice what tasks start and which connections they open, during the block. Blocks may overlap."""
    with _hooks:
        yield


@contextmanager
def keeping_schema() -> Iterator[None]:
    """Keep a task's jobs and event loops in its schema, if the project uses django-tenants."""
    if (connection := tenant_connection()) is None:
        yield
        return
    with _hooks, followed_by_loops(connection):
        yield


def _wrapped(original: Callable[..., Any], wrapper: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(original)
    def call(*args: Any, **kwargs: Any) -> Any:
        return wrapper(original, *args, **kwargs)

    return call


def _forget() -> None:
    """Make a forked child work for no attempt: a shared pool's process serves many."""
    owners.running.clear()
    owners.helpers.clear()
    owners.awaited.set(None)
    processes.forget()
    threads.sweeper.forget()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget)
