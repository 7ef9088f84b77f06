"""A fleet that can nearly fill the server's connections is a warning, and no problem."""

from datetime import timedelta

import psycopg
import pytest
from django.urls import reverse
from django.utils import timezone

from tenantfair import monitoring
from tenantfair.db import Database
from tenantfair.monitoring.findings import connections
from tests.support.db.rows import connect
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db


@pytest.fixture
def allowed():
    return Database("default").dicts("connection_limits", {"workers": []})[0]["allowed"]


def found():
    return [(each.value, each.threshold) for each in monitoring.warnings(kinds=["connections_scarce"])]


def test_the_live_workers_count_together(allowed):
    report_worker(threads=allowed // 2)
    report_worker(threads=allowed // 2, seen_at=timezone.now() - timedelta(minutes=5))
    assert found() == []

    report_worker(threads=allowed // 2)
    assert (found(), monitoring.problems()) == ([(2 * (allowed // 2 + 4), allowed)], [])


def test_the_dashboard_shows_it(allowed, admin_client):
    report_worker(threads=allowed)

    page = admin_client.get(reverse("admin:tenantfair_dashboard_changelist"))

    assert f"Up to {allowed + 4} are needed, and it allows {allowed}." in page.text


@pytest.mark.parametrize(("is_in_settings", "excess"), [(True, 0), (False, 1)])
def test_a_worker_with_an_event_loop_counts_with_the_loops_limit(allowed, settings, is_in_settings, excess):
    settings.TENANTFAIR = settings.TENANTFAIR | {
        "EVENT_LOOP": is_in_settings,
        "EVENT_LOOP_SYNC_CONNECTIONS": None,
    }
    report_worker(threads=allowed + excess)
    assert found() == []

    settings.TENANTFAIR = settings.TENANTFAIR | {"EVENT_LOOP_CONNECTIONS": allowed - 4}
    assert found() == [(allowed, allowed)]


def test_behind_a_pooler_only_the_sessions_in_use_count(allowed, monkeypatch):
    monkeypatch.setattr(psycopg.ConnectionInfo, "backend_pid", -1)
    report_worker(threads=allowed)
    assert found() == []

    monkeypatch.setattr(connections, "_MOST_PERCENT", 0)
    assert connections.shortage([], "default").message.startswith("Connections in use: ")


@pytest.mark.parametrize("killed", ["another id", "successor"])
def test_a_worker_that_was_just_killed_does_not_count_beside_its_successor(killed):
    report_worker(worker_id=killed, threads=5, started_at=timezone.now() - timedelta(hours=1))
    report_worker(worker_id="successor", threads=6)

    with connect(application_name="successor"):
        assert connections.live_workers("default") == [connections.WorkerSize("successor", 6)]
