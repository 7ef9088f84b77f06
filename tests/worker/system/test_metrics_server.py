"""What a worker measures, and the port on which it is served."""

import socket
from datetime import UTC, datetime, timedelta
from http.server import HTTPServer
from zoneinfo import ZoneInfo

import pytest
from django.utils import timezone

from tenantfair import metrics
from tenantfair.exceptions import ConfigurationError
from tenantfair.metrics.exposition import LocalCollector
from tenantfair.worker.system.metrics_server import MetricsServer
from tenantfair.worker.system.project_metrics import open_server
from tests.execution.test_execute import lease_on
from tests.support.factories import policy_in_force, run_in
from tests.support.metrics import reset_metrics
from tests.support.monitoring.scrapes import samples, scrape
from tests.support.worker_parts import run_until_idle

HOUR = timedelta(hours=1)


@pytest.fixture(autouse=True)
def counting():
    reset_metrics()
    yield
    reset_metrics()


def test_the_counters_are_served_until_the_server_stops():
    metrics.increment("tenantfair_worker_events_total", event="started")
    server = MetricsServer("localhost", 0, LocalCollector())
    try:
        found = scrape(server.port)
    finally:
        server.stop()

    assert found["tenantfair_worker_events_total", "started"] == 1
    assert found["tenantfair_worker_events_total", "stopped"] == 0
    socket.create_server(("127.0.0.1", server.port)).close()


def test_a_port_that_is_taken_is_an_error_of_the_configuration():
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(ConfigurationError, match="metrics"):
        open_server(taken.getsockname(), LocalCollector(), "default")


@pytest.mark.parametrize(("host", "family"), [("localhost", socket.AF_INET), ("::1", socket.AF_INET6)])
def test_only_a_host_with_colons_is_one_of_ipv6(host, family, monkeypatch):
    def refuse(server):
        raise OSError(server.socket.family.name)

    monkeypatch.setattr(HTTPServer, "server_bind", refuse)

    with pytest.raises(OSError, match=f"{family.name}$"):
        MetricsServer(host, 9847)


@pytest.mark.django_db(transaction=True)
def test_a_worker_measures_the_wait_since_a_run_was_due_and_the_duration_of_each_attempt():
    policy_in_force()
    now, task = timezone.now(), {"task_path": "tests.support.tasks.add", "args": [1]}
    run_in("queued", enqueued_at=now - 9 * HOUR, wake_at=now - 2 * HOUR, **task)
    run_in("queued", enqueued_at=now, wake_at=now - 9 * HOUR, **task)
    run_in("claimed", enqueued_at=now - 9 * HOUR, claimed_at=now - 9 * HOUR, **task)

    run_until_idle()

    found = samples(metrics.render())
    waits = [found["tenantfair_task_wait_seconds_bucket", bound] for bound in ("3600.0", "21600.0", "+Inf")]
    assert waits == [1, 2, 2]
    assert found["tenantfair_task_duration_seconds_count",] == 3
    assert found["tenantfair_task_duration_seconds_sum",] == found["tenantfair_task_seconds_total",] > 0


def test_a_change_of_the_clocks_is_no_wait():
    due = datetime(2026, 3, 29, 0, 59, 59, tzinfo=UTC)
    before, after = ((due + timedelta(seconds=n)).astimezone(ZoneInfo("Europe/Berlin")) for n in (0, 2))

    assert lease_on("any", eligible_at=before, enqueued_at=before, claimed_at=after).waited == 2
