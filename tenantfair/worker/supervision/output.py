"""Sets up the log and the standard output in each process of `tenantfair_worker`."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from io import TextIOWrapper

from django.conf import settings

from tenantfair.telemetry.failures import FRAMEWORK_LOGGERS, quiet_framework
from tenantfair.telemetry.logs import own_loggers
from tenantfair.worker.config import logger as worker_logger


@contextmanager
def showing(verbosity: int) -> Iterator[None]:
    config = settings.LOGGING  # another LOGGING_CONFIG may take a path
    if config and isinstance(config, dict) and config.get("disable_existing_loggers", True):
        # That reaches ours if the settings import them, or if Django is set up twice.
        for logger in own_loggers():
            logger.disabled = False
    _show_log(verbosity)
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # or a task's `print()` waits for the worker's end
    try:
        yield
    finally:
        worker_logger.removeFilter(_is_no_line_of_a_run)


def _show_log(verbosity: int) -> None:
    """Show the worker's messages where the project configures no logging for them."""
    logger = logging.getLogger("tenantfair")
    if verbosity == 0 and not settings.LOGGING:
        # With DEBUG, Django's default logging prints the start and the end of each task.
        for name in FRAMEWORK_LOGGERS:
            logging.getLogger(name).setLevel(logging.WARNING)
    if verbosity == 0:
        worker_logger.addFilter(_is_no_line_of_a_run)
        return
    if not logger.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter("{asctime} {levelname} {message}", style="{"))
        logger.addHandler(handler)
        if verbosity > 1 or not logger.level:
            logger.setLevel(logging.DEBUG if verbosity > 1 else logging.INFO)
    quiet_framework(worker_logger)


def _is_no_line_of_a_run(record: logging.LogRecord) -> bool:
    """Drop the line for each run, unless the project's LOGGING asks for everything."""
    return getattr(record, "event", None) != "run_settled" or worker_logger.isEnabledFor(logging.DEBUG)
