"""An idle worker keeps few connections and sends few statements, at no cost to its leases."""

import threading
from contextlib import ExitStack, contextmanager

import psycopg
import pytest
from django.db import connection

from tenantfair import metrics, runs
from tenantfair.models import Run
from tenantfair.worker import Worker, connections
from tenantfair.worker.services import base, reporter
from tenantfair.worker.services.heartbeat import Heartbeat
from tenantfair.worker.services.maintenance import Maintenance
from tests.periodic.support import configure, daily, row
from tests.support.db.rows import connect
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import LONG_AGO, claimed_lease, policy_in_force, run_in
from tests.support.worker_parts import GATES, hold, running, until, worker_context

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
    monkeypatch.setattr(base, "_LINGER_SECONDS", 0)
    monkeypatch.setattr(connections, "_TURN_SECONDS", LONGEST_WAIT_SECONDS)
    return Worker(interval=0.05, worker_id="idle", listen=False)


@pytest.mark.slow
def test_two_services_have_connections_of_their_own_only_while_there_is_a_lease(worker):
    with running(worker):
        until(lambda: sessions() == 3, "the worker has connected")
        held_run("busy")
        until(lambda: sessions() == 5, "each service has its own connection")
        GATES["busy"].set()
        until(lambda: sessions() == 3, "the connections are shared again")
    until(lambda: sessions() == 0, "all are closed")


@pytest.mark.slow
def test_a_server_that_fills_up_under_an_idle_worker_costs_no_lease(worker, monkeypatch):
    def refuse(*_, **__):
        raise psycopg.OperationalError("sorry, too many clients already")

    metrics.reset()
    with running(worker), monkeypatch.context() as patch:
        runtime = until(lambda: worker._runtimes, "the worker has started")[0]
        shared = [runtime.heartbeat._shared._connection, runtime.completer._shared._connection]
        until(lambda: all(each.connection for each in shared), "the borrowers have connected")
        until(lambda: IDLE_POLLS in metrics.snapshot(), "the dispatcher has connected")
        patch.setattr(psycopg, "connect", refuse)

        run_id = held_run("full")
        claimed_at = Run.objects.get().claimed_at
        until(Run.objects.filter(claimed_at__gt=claimed_at).exists, "the lease is renewed")
        GATES["full"].set()
        until(lambda: runs.get(run_id).state == "completed", "the outcome is stored")


def test_a_borrower_that_hangs_delays_no_heartbeat():
    class Hanging(base.Service):
        name = "hanging"

        def _step(self):
            self.context.database.now()
            GATES["borrowed"].set()
            GATES.wait("returned")

    context = worker_context(heartbeat_seconds=0.05)
    heartbeat, borrower = Heartbeat(context), Hanging(context)
    borrower.borrow_from(heartbeat)
    with ExitStack() as stack:
        for service in (heartbeat, borrower):
            service.start()
            stack.callback(service.join, LONGEST_WAIT_SECONDS)
            stack.callback(service.stop)
        stack.callback(GATES["returned"].set)
        borrower.wake()
        GATES.wait("borrowed")

        hold(context, claimed_lease())

        until(Run.objects.filter(claimed_at__gt=LONG_AGO).exists, "the lease is renewed")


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
