"""A worker keeps few connections, and sends few statements when idle, at no cost to its leases."""

import threading
from contextlib import contextmanager

import psycopg
import pytest
from django.db import connection

from tenantfair import metrics, runs
from tenantfair.models import Run, WorkerStatus
from tenantfair.worker import Worker
from tenantfair.worker.connections import shared as shared_connection
from tenantfair.worker.services import reporter
from tenantfair.worker.services.maintenance import Maintenance
from tests.periodic.support import configure, daily, row
from tests.support.db.rows import connect
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import LONG_AGO, policy_in_force, run_in
from tests.support.metrics import reset_metrics
from tests.support.worker_parts import GATES, running, until, worker_context

pytestmark = pytest.mark.django_db(transaction=True)

IDLE_POLLS = "tenantfair_worker_events_total", (("event", "idle"),)


@pytest.fixture(autouse=True)
def policy():
    policy_in_force()


def sessions():
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT count(*) FROM pg_stat_activity"
            " WHERE datname = current_database() AND application_name = 'idle'"
        )
        return cursor.fetchone()[0]


@contextmanager
def statements():
    sent, execute, thread = [], psycopg.Cursor.execute, threading.current_thread()

    def record(cursor, query, *args, **kwargs):
        if threading.current_thread() is thread:
            sent.append(query)
        return execute(cursor, query, *args, **kwargs)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(psycopg.Cursor, "execute", record)
        yield sent


def held_run(gate):
    run = run_in("queued", task_path="tests.worker.worker_tasks.meet", args=[gate], kwargs={})
    GATES.wait(f"{gate} started")
    return run.run_id


@pytest.fixture
def worker(settings, monkeypatch):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "HEARTBEAT_INTERVAL": 0.1}
    monkeypatch.setattr(reporter, "_BEAT_SECONDS", 0.05)
    monkeypatch.setattr(shared_connection, "_SPARE_SECONDS", 0)
    monkeypatch.setattr(shared_connection, "_TURN_SECONDS", LONGEST_WAIT_SECONDS)
    return Worker(interval=0.05, worker_id="idle", listen=False)


def until_renewed():
    claimed_at = Run.objects.get().claimed_at
    until(Run.objects.filter(claimed_at__gt=claimed_at).exists, "the lease is renewed")


def until_completed(run_id):
    until(lambda: runs.get(run_id).state == "completed", "the outcome is stored")


def until_connected(worker):
    reset_metrics()
    until(lambda: sessions() == 3 and WorkerStatus.objects.exists(), "the worker has connected")
    until(lambda: IDLE_POLLS in metrics.snapshot(), "the dispatcher has polled")
    return worker._runtimes[0]


@contextmanager
def full_server():
    """Refuse new connections, and yield the names of the threads that have asked for one."""
    refused = set()

    def refuse(*_, **__):
        refused.add(threading.current_thread().name)
        raise psycopg.OperationalError("sorry, too many clients already")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(psycopg, "connect", refuse)
        yield refused


@contextmanager
def hanging(service):
    """Keep `service` in a step during the block, while the others wait only briefly for their turns."""
    has_begun, may_end = threading.Event(), threading.Event()
    shared = service.shared

    def step():
        has_begun.set()
        may_end.wait(LONGEST_WAIT_SECONDS)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shared, "_seconds", LONGEST_WAIT_SECONDS)
        patch.setattr(shared_connection, "_TURN_SECONDS", 0.05)
        patch.setattr(service, "_step", step)
        try:
            until(has_begun.is_set, "the step hangs")
            yield
        finally:
            may_end.set()


@pytest.mark.slow
def test_a_working_worker_needs_no_more_connections_than_an_idle_one(worker):
    with running(worker):
        until_connected(worker)
        with full_server() as refused:
            run_id = held_run("busy")
            until_renewed()
            until(WorkerStatus.objects.filter(busy=1).exists, "the run is reported")
            GATES["busy"].set()
            until_completed(run_id)
        assert (refused, sessions()) == (set(), 3)
    until(lambda: sessions() == 0, "all are closed")


@pytest.mark.slow
def test_the_heartbeat_connects_before_its_first_renewal(worker, settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "HEARTBEAT_INTERVAL": 900, "LEASE_SECONDS": 3600}
    with running(Worker(worker_id="idle", listen=False)):
        until(lambda: WorkerStatus.objects.exists() and sessions() == 3, "the heartbeat has connected")


@pytest.mark.slow
@pytest.mark.parametrize("service", ["maintenance", "reporter"])
def test_outcomes_use_a_spare_connection_while_another_service_hangs(worker, service):
    with running(worker):
        with hanging(getattr(until_connected(worker), service)):
            run_id = held_run(f"spare for {service}")
            GATES[f"spare for {service}"].set()
            until_completed(run_id)
            assert sessions() > 3
        until(lambda: sessions() == 3, "the spare is closed")


@pytest.mark.slow
@pytest.mark.parametrize("service", ["maintenance", "reporter"])
def test_a_service_that_hangs_on_a_full_server_costs_no_lease_and_is_no_outage(worker, service, caplog):
    with running(worker):
        runtime = until_connected(worker)
        with full_server() as refused:
            with hanging(getattr(runtime, service)):
                run_id = held_run(f"full for {service}")
                GATES[f"full for {service}"].set()
                until(lambda: "tenantfair-completer" in refused, "the outcome has no connection")
                until_renewed()
            until_completed(run_id)

    assert "cannot take writes" not in caplog.text


@pytest.mark.parametrize(("entries", "expected"), [({}, 1), ({"a": daily()}, 2)])
def test_idle_maintenance_takes_one_statement_and_one_for_all_entries(settings, entries, expected):
    configure(settings, **entries)
    service = Maintenance(worker_context())
    service._step()
    service._entries._mark_absent_at = service._survey_at = float("inf")

    with statements() as sent:
        service._step()

    assert len(sent) == expected


def test_a_locked_table_of_periodic_tasks_stops_no_other_job(caplog):
    service, ran = Maintenance(worker_context()), []
    service._step()
    service._prune_job.step = lambda: ran.append("pruning")
    row(every=3600, open_from=LONG_AGO, check_at=LONG_AGO)

    with connect() as other, other.transaction():
        other.execute("LOCK tenantfair_periodictask")
        service._step()
    assert (ran, [record.event for record in caplog.records]) == (["pruning"], ["periodic_failed"])

    service._step()
    assert Run.objects.exists()


def test_the_watch_takes_one_statement_until_something_changes():
    state = worker_context().state
    state.prepare()
    state.watch()

    with statements() as sent:
        state.watch()
    with connection.cursor() as cursor:
        cursor.execute("UPDATE tenantfair_policy SET lease_seconds = 7")
    state.watch()

    assert (len(sent), state.lease_seconds) == (1, 7)
