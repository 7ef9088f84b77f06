"""Rules about settings that only a starting worker can check."""

import os
import sys
from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.db import connections, transaction
from django.utils import timezone

from tenantfair import runs
from tenantfair.db import internals
from tenantfair.exceptions import ConfigurationError
from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.startup import preflight
from tests.support.tasks import echo
from tests.support.worker_parts import run_until_idle

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def pooled(monkeypatch):
    """Return a function that gives an alias a pool."""
    monkeypatch.setitem(connections.settings, "other", connections.settings["default"].copy())

    def configure(alias, pool, **settings):
        for name, value in {"OPTIONS": {"pool": pool}, **settings}.items():
            monkeypatch.setitem(connections.settings[alias], name, value)

    yield configure
    for alias in ("default", "other"):
        internals.discard_pool(connections[alias])
    del connections["other"]


def test_a_pool_that_django_refuses_is_refused_at_the_start(pooled):
    pooled("default", True, CONN_MAX_AGE=60)

    with pytest.raises(ConfigurationError, match="persistent connections"):
        Worker(concurrency=1, until_idle=True).run()


def test_such_a_pool_of_another_alias_is_a_warning(pooled, caplog):
    pooled("other", True, CONN_MAX_AGE=60)

    preflight.check_pools(Worker(concurrency=10).config)

    assert [record.event for record in caplog.records] == ["settings_doubtful"]


@pytest.mark.parametrize(("concurrency", "warns"), [(1, False), (100_000, True)])
def test_more_threads_than_the_server_has_connections_is_a_warning(concurrency, warns, caplog):
    preflight.check_server(Worker(concurrency=concurrency).config)

    assert ("max_connections" in caplog.text) is warns


def test_row_level_security_on_the_runs_is_a_warning(caplog):
    with transaction.atomic(), connections["default"].cursor() as cursor:
        cursor.execute("ALTER TABLE tenantfair_run ENABLE ROW LEVEL SECURITY")
        cursor.execute("SET LOCAL ROLE pg_read_all_data")
        preflight.check_server(Worker(concurrency=1).config)
        transaction.set_rollback(True)

    assert "row-level security" in caplog.text


def test_a_retention_that_may_mean_days_deletes_nothing(settings):
    long_ago = timezone.now() - timedelta(days=1)
    Run.objects.create(tenant_id="acme", task_path="t.t", status="completed", finished_at=long_ago)
    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": {"completed": 90}}

    with pytest.raises(ConfigurationError, match="needs a clear unit"):
        Worker(until_idle=True).run()

    assert Run.objects.exists()


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("seconds", [14, 15])
def test_a_worker_warns_of_a_short_lease(settings, caplog, seconds):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LEASE_SECONDS": seconds}
    run_until_idle()
    assert ("LEASE_SECONDS is" in caplog.text) == (seconds < 15)


@pytest.mark.parametrize("module", ["gevent._socket3", "eventlet.greenio.base"])
def test_a_worker_with_green_sockets_refuses_to_start(monkeypatch, module):
    """Each library's patch replaces `socket.socket` with a class of that module."""
    patched = SimpleNamespace(socket=type("socket", (), {"__module__": module}))
    monkeypatch.setattr(preflight, "socket", patched)
    run_id = runs.enqueue(echo, tenant_id="acme")

    with pytest.raises(ConfigurationError, match=f"^{module.partition('.')[0]} has patched this process"):
        Worker(until_idle=True).run()

    assert runs.get(run_id).state == "queued"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has PID namespaces")
def test_a_worker_refuses_the_processes_of_another_namespace(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("os.getpid", os.getppid)
        with pytest.raises(ConfigurationError, match="/proc of its own PID namespace"):
            Worker()
