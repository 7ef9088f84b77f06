"""Celery's own thread-locals do not make a worker replace its thread between two tenants. A task's do."""

import threading

import pytest

from tenantfair.execution.thread_state import ThreadLocalWatch
from tenantfair.tenants import tenant
from tenantfair.worker import Worker
from tests.contrib.celery.project import app, calls
from tests.support.db.threads import in_django_thread

local = threading.local()


@app.task(name="shop.note_thread")
def note_thread(uses_local):
    calls.append(threading.current_thread())
    if uses_local:
        local.customer = "secret"


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("uses_local", "threads"), [(False, 1), (True, 3)])
def test_tenants_share_a_thread_unless_a_task_has_used_a_thread_local(uses_local, threads):
    if not in_django_thread(lambda: ThreadLocalWatch().is_clean()).result():
        pytest.skip("this Python does not show whether a thread has used a thread-local")
    for name in "abc":
        with tenant(name):
            note_thread.delay(uses_local)

    Worker(concurrency=1, until_idle=True, listen=False).run()

    assert (len(calls), len(set(calls))) == (3, threads)
