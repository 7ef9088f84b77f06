"""A worker leaves the standard library and Django's signals as it found them."""

from __future__ import annotations

import subprocess
import threading

import pytest
from django.db.backends.signals import connection_created

from tenantfair.execution import leftovers
from tenantfair.execution.leftovers import hooks
from tests.support.factories import policy_in_force, run_in
from tests.support.worker_parts import run_until_idle
from tests.worker.worker_tasks import thread_name


def state():
    return [threading.Thread.start, subprocess.Popen.__init__, list(connection_created.receivers)]


@pytest.fixture(autouse=True)
def _no_other_user(monkeypatch):
    """Begin without the hooks of threads that earlier tests have abandoned."""
    earlier = hooks._hooks
    monkeypatch.setattr(hooks, "_hooks", hooks._Hooks())
    for receiver in hooks._RECEIVERS:
        connection_created.disconnect(receiver)
    yield
    for receiver in hooks._RECEIVERS if earlier._users else ():
        connection_created.connect(receiver)


@pytest.mark.django_db(transaction=True)
def test_nothing_stays_installed_after_a_worker():
    policy_in_force()
    run_in("queued", task_path=thread_name.module_path, args=[])
    before = state()

    assert run_until_idle() == 0

    assert state() == before


def test_the_last_user_removes_the_wrappers():
    before = state()
    with leftovers.watching():
        installed = state()
        with leftovers.watching():
            assert state() == installed != before
        assert state() == installed
    assert state() == before
