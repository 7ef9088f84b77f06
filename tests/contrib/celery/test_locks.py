"""celery-singleton and celery-once lock a task when it is sent, and count on it to run."""

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from celery import Celery
from django.db import transaction

from tenantfair.tenants import current_tenant, tenant
from tenantfair.testing import drain
from tests.contrib.celery import project
from tests.contrib.celery.test_checks import ids
from tests.support.worker_parts import until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

QueueOnce = pytest.importorskip("celery_once", reason="celery-once is not installed").QueueOnce
Singleton = pytest.importorskip("celery_singleton", reason="celery-singleton is not installed").Singleton


@pytest.fixture(scope="module")
def redis_socket():
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "redis")
        command = ["redis-server", "--port", "0", "--unixsocket", str(path), "--save", ""]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                until(path.exists, "Redis listens")
                yield path
            finally:
                server.terminate()


@pytest.fixture
def app(monkeypatch, redis_socket, tmp_path):
    app = Celery("locks", broker="tenantfair://", set_as_current=False)
    app.conf.singleton_backend_url = f"unix://{redis_socket}"
    app.conf.ONCE = {"backend": "celery_once.backends.File", "settings": {"location": str(tmp_path)}}
    monkeypatch.setattr(project, "app", app)
    return app


def sync(key):
    project.calls.append(current_tenant())


@pytest.mark.parametrize("base", [Singleton, QueueOnce])
@pytest.mark.parametrize(("at_once", "starts"), [(False, 0), (None, 2)])
def test_a_rollback_leaves_no_lock_unless_the_task_declines_to_be_sent_at_once(app, base, at_once, starts):
    app.conf.task_annotations = {} if at_once is None else {"sync": {"send_at_once": at_once}}
    task = app.task(name="sync", base=base, shared=False, once={"graceful": True})(sync)
    assert ids() == []
    with tenant("acme"):
        with transaction.atomic():
            app.send_task("other")  # the transaction's own run must not hold the next one up
            for _ in range(2):
                task.delay(at_once)
            transaction.set_rollback(True)
        drain()
        task.delay(at_once)
        drain()
    assert project.calls == ["acme"] * starts


def test_singleton_without_a_url_of_its_own_is_reported(app):
    app.conf.singleton_backend_url = None
    app.task(name="sync", base=Singleton, shared=False)(sync)
    assert ids() == ["W208"]
