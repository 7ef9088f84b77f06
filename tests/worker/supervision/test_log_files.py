"""Only a handler that rotates a shared file without a lock is reported."""

import logging
import os
from functools import partial
from logging.handlers import RotatingFileHandler, TimedRotatingFileHandler, WatchedFileHandler

import pytest

from tenantfair.worker.supervision.log_files import rotating_files


class Locking(TimedRotatingFileHandler):
    def emit(self, record):
        pass


@pytest.mark.parametrize(
    ("kind", "name", "reported"),
    [
        (TimedRotatingFileHandler, "shop", 1),
        (partial(RotatingFileHandler, maxBytes=1, backupCount=1), "shop", 1),
        (RotatingFileHandler, "shop", 0),
        (TimedRotatingFileHandler, "shop-{}", 0),
        (WatchedFileHandler, "shop", 0),
        (Locking, "shop", 0),
    ],
)
def test_a_handler_is_judged_by_its_class_and_its_file(monkeypatch, kind, name, reported):
    monkeypatch.setattr(logging.getLogger("shop"), "handlers", [kind(name.format(os.getpid()), delay=True)])
    assert len(rotating_files.__wrapped__()) == reported
