"""A worker makes no record of the task framework that nothing would read, and every other one."""

import functools
import importlib.util
import logging

import pytest
from django.utils.log import RequireDebugTrue

from tenantfair.compat import signals
from tenantfair.telemetry import unread
from tests.support.worker_parts import run_until_idle


@pytest.fixture
def logs(monkeypatch):
    """A new copy of `logging`. Sentry patches the real one for good, once any test has set Sentry up."""
    module = importlib.util.module_from_spec(logging.__spec__)
    logging.__spec__.loader.exec_module(module)
    monkeypatch.setattr(unread, "logging", module)
    return module


@pytest.fixture
def logger(logs):
    """The framework's logger, as Django's default logging leaves it."""
    console = logs.StreamHandler()
    console.addFilter(RequireDebugTrue())
    logs.getLogger("django").handlers = [console, logs.Handler(logs.ERROR)]
    logs.getLogger("django").setLevel(logs.INFO)
    unread.skip_unread_records(logger := logs.getLogger("django.tasks"))
    return logger


def test_by_default_only_warnings_and_errors_are_made(logger):
    assert [logger.isEnabledFor(level) for level in (10, 20, 30, 40)] == [False, False, True, True]


def patch_as_agents_do(logs, _):
    original = logs.Logger.callHandlers
    logs.Logger.callHandlers = functools.wraps(original)(lambda self, record: original(self, record=record))


READERS = {
    "DEBUG": lambda logs, settings: setattr(settings, "DEBUG", True),
    "root handler": lambda logs, _: logs.root.addHandler(logs.Handler()),
    "own handler": lambda logs, _: logs.getLogger("django.tasks").addHandler(logs.Handler(logs.INFO)),
    "filter": lambda logs, _: logs.getLogger("django.tasks").addFilter(bool),
    "record factory": lambda logs, _: logs.setLogRecordFactory(functools.partial(logs.LogRecord)),
    "Sentry": patch_as_agents_do,
}


@pytest.mark.parametrize("add", READERS.values(), ids=READERS)
def test_a_reader_that_is_added_later_gets_what_the_level_allows(add, logger, logs, settings):
    assert not logger.isEnabledFor(logs.INFO)

    add(logs, settings)

    assert (logger.isEnabledFor(logs.DEBUG), logger.isEnabledFor(logs.INFO)) == (False, True)


@pytest.mark.django_db(transaction=True)
def test_a_worker_applies_it_to_the_frameworks_logger(monkeypatch):
    monkeypatch.delitem(vars(signals.logger), "isEnabledFor", raising=False)

    run_until_idle()

    assert "isEnabledFor" in vars(signals.logger)
