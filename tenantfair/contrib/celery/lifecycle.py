"""Sends Celery's worker signals for a tenantfair worker and for the processes that execute its tasks."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from celery import Celery, signals

from tenantfair.contrib.celery.internals import without_django_fixup
from tenantfair.contrib.celery.tracer import hostname

_entering: Final = threading.RLock()
# The apps that have been set up, each with the id of that process: a fork has to do it again.
_entered: Final[dict[Celery, int]] = {}


@dataclass(frozen=True)
class Worker:
    """The sender of the worker signals. It has those attributes of Celery's worker that make sense here."""

    app: Celery
    hostname: str
    concurrency: int
    pool_cls: str = "threads"


@contextmanager
def serving(app: Celery, concurrency: int, queues: Sequence[str] | None) -> Iterator[None]:
    """Send the signals of a worker's start, and after the block those of its end, in Celery's order."""
    worker = Worker(app, hostname(), concurrency)
    given = {"concurrency": concurrency, "queues": list(queues or ())}
    signals.celeryd_init.send(sender=worker.hostname, instance=worker, conf=app.conf, options=given)
    _announce_logging(app)
    with without_django_fixup(app):
        signals.worker_init.send(sender=worker)
    signals.celeryd_after_setup.send(sender=worker.hostname, instance=worker, conf=app.conf)
    _entered.pop(app, None)
    enter_process(app)
    signals.worker_ready.send(sender=worker)
    try:
        yield
    finally:
        signals.worker_shutting_down.send(sender=worker.hostname, sig="SIGTERM", how="Warm", exitcode=0)
        signals.worker_process_shutdown.send(sender=None, pid=os.getpid(), exitcode=0)
        signals.worker_shutdown.send(sender=worker)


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


def _announce_logging(app: Celery) -> None:
    """Send the logging signals, and leave the handlers as Django's LOGGING has them."""
    root = logging.getLogger()
    facts = {"loglevel": root.level, "logfile": None, "format": app.conf.worker_log_format, "colorize": False}
    if not signals.setup_logging.send(sender=None, **facts):
        signals.after_setup_logger.send(sender=None, logger=root, **facts)
        signals.after_setup_task_logger.send(sender=None, logger=logging.getLogger("celery.task"), **facts)
