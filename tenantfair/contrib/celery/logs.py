"""Sets up Celery's loggers, and sends what a task prints to one of them."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO

from celery import Celery, signals
from celery.app.log import TaskFormatter
from celery.utils.log import LoggingProxy

from tenantfair.contrib.celery import current
from tenantfair.telemetry.logs import own_loggers


@contextmanager
def configured(app: Celery) -> Iterator[None]:
    """Set logging up unless a receiver of `setup_logging` does. The handlers of Django's LOGGING stay."""
    conf, root, tasks = app.conf, logging.getLogger(), logging.getLogger("celery.task")
    facts = {"loglevel": root.level, "logfile": None, "colorize": False}
    with ExitStack() as stack:
        enabled = [logger for logger in own_loggers() if not logger.disabled]
        has_receivers = signals.setup_logging.send(sender=None, format=conf.worker_log_format, **facts)
        for logger in enabled:
            # A receiver that applies LOGGING again may disable all existing loggers.
            logger.disabled = False
        if not has_receivers:
            stack.enter_context(_printing(tasks, conf.worker_task_log_format))
            # The second logs the errors of receivers.
            for name in ("celery.redirected", "celery.utils.dispatch.signal"):
                stack.enter_context(_printing(logging.getLogger(name), conf.worker_log_format))
            signals.after_setup_logger.send(sender=None, logger=root, format=conf.worker_log_format, **facts)
            signals.after_setup_task_logger.send(
                sender=None, logger=tasks, format=conf.worker_task_log_format, **facts
            )
            if conf.worker_redirect_stdouts:
                log = LoggingProxy(logging.getLogger("celery.redirected"), conf.worker_redirect_stdouts_level)
                stack.enter_context(redirect_stdout(_Output(sys.stdout, log)))
                stack.enter_context(redirect_stderr(_Output(sys.stderr, log)))
        yield


@contextmanager
def _printing(logger: logging.Logger, layout: str) -> Iterator[None]:
    """Print the records of `logger` if nothing else would. Its `NullHandler` turns Python's fallback off."""
    handler = logging.StreamHandler()
    handler.setFormatter(TaskFormatter(layout, use_color=False))
    if not _is_handled(logger):
        logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


def _is_handled(logger: logging.Logger) -> bool:
    if any(not isinstance(handler, logging.NullHandler) for handler in logger.handlers):
        return True
    return bool(logger.propagate and logger.parent and _is_handled(logger.parent))


class _Output:
    """A stream that logs what a Celery task writes. Other tasks and threads of the process keep `stream`."""

    def __init__(self, stream: TextIO, log: LoggingProxy) -> None:
        self._stream = stream
        self._log = log

    def write(self, text: str) -> int:
        if current.attempt.get() is None:
            return self._stream.write(text)
        self._log.write(text)
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
