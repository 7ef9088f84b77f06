"""Sends Celery's worker signals for a tenantfair worker and for the processes that execute its tasks."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from functools import cache
from types import SimpleNamespace
from typing import Any, Final

from celery import Celery, signals
from celery.bootsteps import Step
from celery.concurrency import get_implementation
from django.core.checks import run_checks
from kombu import Queue

from tenantfair.contrib.celery import logs
from tenantfair.contrib.celery.internals import without_django_fixup
from tenantfair.contrib.celery.tracer import hostname
from tenantfair.frameworks import Phase

_logger: Final = logging.getLogger(__name__)
_entering: Final = threading.RLock()
# The apps that have been set up, each with the id of that process: a fork has to do it again.
_entered: Final[dict[Celery, int]] = {}
_workers: Final[dict[Celery, Worker]] = {}
_hosted: Final[set[Celery]] = set()


@dataclass(eq=False)
class Worker:
    """The sender of the worker signals. It stands for Celery's worker, and for that worker's consumer."""

    app: Celery
    hostname: str
    concurrency: int
    pool_cls: str | type
    queues: Sequence[str] | None
    # Held because signals refer to their receivers weakly, and a step's method may be one.
    steps: list[Any] = field(default_factory=list)

    @property
    def controller(self) -> Worker:
        return self

    @property
    def task_consumer(self) -> SimpleNamespace:
        """An object whose `queues` are those that the worker was given, or else the app's."""
        known = self.app.amqp.queues
        return SimpleNamespace(queues=[known.get(name) or Queue(name) for name in self.queues or known])


@cache
def import_project() -> None:
    """Run Django's checks as Celery's worker does, for the tasks that only URLs or template tags import."""
    if not os.environ.get("CELERY_SKIP_CHECKS"):
        try:
            run_checks(databases=[])
        except Exception:
            _logger.exception("Django's checks raised an error, so some Celery tasks may be unknown")


@contextmanager
def serving(app: Celery, concurrency: int, queues: Sequence[str] | None) -> Iterator[None]:
    """Set up a worker that runs tasks in its threads, and so is both Celery's worker and its child."""
    with _set_up(Worker(app, hostname(), concurrency, "threads", queues)), _running_tasks(app):
        yield


def delegating(app: Celery, concurrency: int, queues: Sequence[str] | None) -> AbstractContextManager[None]:
    """Set up a worker that runs no task itself."""
    return _set_up(Worker(app, hostname(), concurrency, get_implementation("prefork"), queues))


@contextmanager
def hosting(app: Celery, concurrency: int, queues: Sequence[str] | None) -> Iterator[None]:
    """Repeat in a task process the set-up that a child of Celery's worker inherits.

    A receiver that works only once, as by binding a port, fails here. Celery logs that and calls the others.
    """
    with delegating(app, concurrency, queues), _running_tasks(app):
        _hosted.add(app)
        try:
            yield
        finally:
            _hosted.discard(app)


def is_task_process() -> bool:
    """Return whether this process gets its tasks from a worker."""
    return bool(_hosted)


def announce(app: Celery, phase: Phase) -> None:
    worker = _workers[app]
    if phase == "started":
        signals.worker_ready.send(sender=worker)
    elif phase == "stopping":
        signals.worker_shutting_down.send(sender=worker.hostname, sig="SIGTERM", how="Warm", exitcode=0)
    else:
        _leave_process(app)  # Celery's children end before their worker
        signals.worker_shutdown.send(sender=worker)


@contextmanager
def _running_tasks(app: Celery) -> Iterator[None]:
    _entered.pop(app, None)
    enter_process(app)
    try:
        yield
    finally:
        _leave_process(app)


def _leave_process(app: Celery) -> None:
    if _entered.pop(app, None):
        signals.worker_process_shutdown.send(sender=None, pid=os.getpid(), exitcode=0)


@contextmanager
def _set_up(worker: Worker) -> Iterator[None]:
    app = worker.app
    _workers[app] = worker
    app.set_current()
    app.set_default()
    given = {"concurrency": worker.concurrency, "queues": list(worker.queues or ())}
    signals.celeryd_init.send(sender=worker.hostname, instance=worker, conf=app.conf, options=given)
    with without_django_fixup(app):
        signals.worker_init.send(sender=worker)
    with logs.configured(app):
        for step in filter(only_needs_constructing, (*app.steps["worker"], *app.steps["consumer"])):
            try:
                worker.steps.append(step(worker))
            except Exception:
                _logger.exception("The bootstep %s cannot be constructed", step.name)
        signals.celeryd_after_setup.send(sender=worker.hostname, instance=worker, conf=app.conf)
        yield


def only_needs_constructing(step: Any) -> bool:
    """Return whether a bootstep does all its work in `__init__()`."""
    is_step = isinstance(step, type) and issubclass(step, Step)
    return is_step and not hasattr(step, "start") and step.create is Step.create


def enter_process(app: Celery) -> None:
    """Make `app` current in this thread. The first time in a process, send `worker_process_init`."""
    app.set_current()
    if _entered.get(app) == os.getpid():
        return
    with _entering:
        if _entered.get(app) != os.getpid():
            app.set_default()
            # At INFO the tracer logs what each task returns.
            if (logger := logging.getLogger("celery.app.trace")).level == logging.NOTSET:
                logger.setLevel(logging.WARNING)
            app.loader.init_worker_process()
            signals.worker_process_init.send(sender=None)
            _entered[app] = os.getpid()
