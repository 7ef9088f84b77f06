"""The gauges of a domain: their values, a database that fails, and the view."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from django.contrib.auth.middleware import LoginRequiredMiddleware
from django.contrib.auth.models import AnonymousUser
from django.core.handlers.base import BaseHandler
from django.db import connection, connections
from django.db.backends.signals import connection_created
from django.utils import timezone
from prometheus_client import CollectorRegistry, generate_latest

from tenantfair import policy
from tenantfair.exceptions import ConfigurationError
from tenantfair.metrics.exposition import LocalCollector, registry_of
from tenantfair.models import WorkerStatus
from tenantfair.monitoring import wanted
from tenantfair.monitoring.prometheus import DomainCollector, metrics_view
from tenantfair.worker.system.project_metrics import open_server
from tests.support.claims import connect
from tests.support.factories import policy_in_force, run_in
from tests.support.monitoring.scrapes import samples, scrape
from tests.support.worker_parts import until

pytestmark = pytest.mark.django_db(transaction=True)

HOUR = timedelta(hours=1)
UP = "tenantfair_database_up"
WAIT = "tenantfair_longest_wait_seconds"


@pytest.fixture(autouse=True)
def _policy():
    policy_in_force()


@pytest.fixture
def opened():
    """The connections that Django opens during the test."""
    found = []

    def note(connection, **_):
        found.append(connection)

    connection_created.connect(note)
    yield found
    connection_created.disconnect(note)


@pytest.fixture
def silent(monkeypatch, django_db_blocker):
    """A server that accepts connections and never answers, under the alias `silent`."""
    # Django's test cases refuse to open an alias that they did not know when they started.
    with django_db_blocker.unblock(), socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(30)
        host, port = server.getsockname()
        settings = connections.settings["default"] | {"HOST": host, "PORT": port, "OPTIONS": {}}
        monkeypatch.setitem(connections.settings, "silent", settings)
        yield server
    until(lambda: not readers(), "the readings end")


def comes_up(collector):
    """Return whether it reads the default database, given as much time as this machine needs."""
    for seconds in (0.5, 2, 8, 30):
        collector._timeout = seconds
        if collected(collector)[UP, "default"]:
            return True
    return False


def readers():
    return [thread for thread in threading.enumerate() if thread.name == "tenantfair-gauges"]


def collected(collector):
    return samples(generate_latest(registry_of(collector)).decode())


def worker(name, **columns):
    WorkerStatus.objects.create(worker_id=name, host="h", pid=1, version="1", threads=4, **columns)


def due(tenant, hours):
    since = timezone.now() - hours * HOUR
    run_in("queued", tenant_id=tenant, wake_at=since, enqueued_at=since)


def test_runs_workers_and_listeners_are_counted():
    now = timezone.now()
    for state, number in (("queued", 2), ("scheduled", 3), ("waiting", 4), ("failed", 5), ("poisoned", 6)):
        for _ in range(number):
            run_in(state)
    for claimed_at in (now, now - HOUR, now - HOUR):
        run_in("claimed", claimed_at=claimed_at)
    worker("hears", busy=1, is_listening=True)
    worker("deaf", is_listening=False)
    worker("polls")
    worker("dead", is_listening=True, seen_at=now - HOUR)

    found = collected(DomainCollector())

    others = ("_seconds", "_problem", "_warning")
    assert {key: value for key, value in found.items() if not key[0].endswith(others)} == {
        ("tenantfair_runs_behind_keys", "default"): 0,
        (UP, "default"): 1,
        ("tenantfair_gauges_exact", "default"): 1,
        ("tenantfair_domain_paused", "default"): 0,
        ("tenantfair_runs", "default", "running"): 1,
        ("tenantfair_runs", "default", "due"): 2,
        ("tenantfair_runs", "default", "scheduled"): 3,
        ("tenantfair_runs", "default", "waiting"): 4,
        ("tenantfair_runs", "default", "failed"): 5,
        ("tenantfair_runs", "default", "poisoned"): 6,
        ("tenantfair_expired_leases", "default"): 2,
        ("tenantfair_active_tenants", "default"): 1,
        ("tenantfair_live_workers", "default"): 3,
        ("tenantfair_worker_threads", "default", "busy"): 1,
        ("tenantfair_worker_threads", "default", "idle"): 11,
        ("tenantfair_listeners", "default", "up"): 1,
        ("tenantfair_listeners", "default", "down"): 1,
    }


def test_each_cause_has_its_own_wait_and_a_future_run_moves_none():
    due("acme", 1)
    due("globex", 3)
    policy.pause("globex")
    run_in("scheduled", tenant_id="initech", enqueued_at=timezone.now() - 9 * HOUR)

    found = collected(DomainCollector())

    assert {key[1]: value // 3600 for key, value in found.items() if key[0] == WAIT and value} == {
        "no_worker": 1,
        "paused": 3,
    }
    assert found[WAIT, "at_cap", "default"] == 0
    assert found["tenantfair_longest_stall_seconds", "default"] // 3600 == 1


def test_tenants_are_labels_only_on_request_and_only_the_first():
    odd = 'a "b" \\ ü'
    for hours, tenant in enumerate(["acme", "globex", odd], 1):
        due(tenant, hours)

    plain, named = collected(DomainCollector()), collected(DomainCollector(top_tenants=2))

    assert named.keys() - plain.keys() == {
        ("tenantfair_tenant_wait_seconds", "no_worker", "default", tenant) for tenant in ("globex", odd)
    }
    assert "globex" not in repr(plain)


def test_wanted_threads_are_served_on_request_for_the_named_queues():
    due("acme", 1)
    run_in("queued", queue_name="invented")

    plain, scaled = collected(DomainCollector()), collected(DomainCollector(queues=["default", "mail"]))

    assert {key: scaled[key] for key in scaled.keys() - plain.keys()} == {
        ("tenantfair_wanted_threads", "default", queue): threads
        for queue, threads in (("default", 1), ("mail", 0), ("(other)", 1))
    }


def test_a_lower_bound_of_the_wanted_threads_is_marked(monkeypatch):
    monkeypatch.setattr(wanted, "RUNS", 2)
    for _ in range(3):
        due("acme", 1)

    found = [collected(DomainCollector(queues=queues)) for queues in (None, ["default"])]

    assert [each["tenantfair_gauges_exact", "default"] for each in found] == [1, 0]


def test_registering_opens_no_connection_and_a_scrape_closes_its_one(opened):
    registry = CollectorRegistry(auto_describe=True)
    registry.register(DomainCollector())
    assert opened == []

    generate_latest(registry)

    assert [each.connection for each in opened] == [None]


def test_a_locked_table_gives_up_zero_and_leaves_no_session_waiting(caplog):
    collector = DomainCollector(timeout=0.1)

    def waiting_sessions():
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT count(*) FROM pg_stat_activity"
                " WHERE datname = current_database() AND wait_event_type = 'Lock'"
            )
            return cursor.fetchone()[0]

    with connect() as other, other.transaction():
        other.execute("LOCK tenantfair_run")
        assert collected(collector) == collected(collector) == {(UP, "default"): 0}
        until(lambda: not readers() and not waiting_sessions(), "the reading ends on both sides")

    assert [record.event for record in caplog.records] == ["gauges_failed"]
    assert comes_up(collector)


def test_a_silent_database_gets_one_connection_and_hides_no_other(silent):
    collector = DomainCollector(using=["silent", "default"], timeout=0.1)

    with ThreadPoolExecutor(4) as pool:
        answers = list(pool.map(collected, [collector] * 4))

    assert [[key for key in found if "silent" in key] for found in answers] == [[(UP, "silent")]] * 4
    assert answers[0][UP, "silent"] == 0
    with silent.accept()[0]:
        silent.setblocking(False)
        with pytest.raises(BlockingIOError):
            silent.accept()
        assert comes_up(collector)


def test_a_workers_port_serves_its_counters_while_the_database_is_down(silent):
    silent.close()
    server = open_server(("127.0.0.1", 0), LocalCollector(), "silent")
    try:
        found = scrape(server.port)
    finally:
        server.stop()

    assert found[UP, "silent"] == 0
    assert ("tenantfair_task_outcomes_total", "completed") in found


@pytest.mark.parametrize(
    "options",
    [
        {"using": "nowhere"},
        {"using": ["default", "nowhere"]},
        {"top_tenants": 51},
        {"top_tenants": True},
        {"queues": "default"},
        {"timeout": 0},
        {"timeout": "soon"},
        {"timeout": float("nan")},
    ],
)
def test_a_wrong_option_is_refused_by_name(options):
    with pytest.raises(ConfigurationError, match=next(iter(options))):
        DomainCollector(**options)


@pytest.mark.parametrize(
    ("header", "status"),
    [("Bearer right", 200), ("bearer right", 200), ("Bearer wrong", 401), ("right", 401), ("", 401)],
)
def test_the_view_reads_the_database_only_for_its_token(rf, opened, header, status):
    answer = metrics_view(token="right")(rf.get("/", headers={"Authorization": header}))

    assert answer.status_code == status
    assert samples(answer.content.decode()).get((UP, "default"), 0) == len(opened) == (status == 200)


@pytest.mark.parametrize("options", [{}, {"token": ""}, {"token": " "}, {"token": "right", "public": True}])
def test_the_view_is_not_public_by_accident(options):
    with pytest.raises(ConfigurationError, match="token"):
        metrics_view(**options)


def test_the_view_needs_no_login_or_transaction_and_is_not_cached(rf, silent):
    silent.close()
    connections.settings["silent"]["ATOMIC_REQUESTS"] = True
    view = metrics_view(public=True, collector=DomainCollector(using="silent"))

    answer = BaseHandler().make_view_atomic(view)(rf.get("/"))

    assert samples(answer.content.decode()) == {(UP, "silent"): 0}
    assert "no-store" in answer["Cache-Control"]
    anonymous = rf.get("/")
    anonymous.user = AnonymousUser()
    assert LoginRequiredMiddleware(view).process_view(anonymous, view, (), {}) is None
    assert view(rf.post("/")).status_code == 405
