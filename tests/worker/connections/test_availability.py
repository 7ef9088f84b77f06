"""A database that cannot take writes costs no attempt; a task that provokes the same errors pays for them."""

import time
from contextlib import contextmanager

import pytest
from django.db import connection, connections
from psycopg import errors

from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.connections.availability import DISPATCHER, HEARTBEAT
from tests.support.db.rows import connect
from tests.support.factories import claimed_lease, policy_in_force, run_in
from tests.support.worker_parts import GATES, run_until_idle, running, until, worker_context
from tests.worker import worker_tasks

pytestmark = pytest.mark.django_db(transaction=True)

WRITE = "UPDATE tenantfair_run SET queue_name = queue_name WHERE false"
DISK_FULL = "DO $$ BEGIN RAISE disk_full; END $$"


@pytest.fixture(autouse=True)
def policy_and_info_logs(caplog):
    caplog.set_level("INFO", "tenantfair.worker")
    policy_in_force()
    worker_tasks.STARTS.clear()


def queue(*statements, **kwargs):
    path = "tests.worker.worker_tasks.execute_sql"
    return run_in("queued", task_path=path, args=[list(statements)], kwargs=kwargs, retry_limit=0)


def settings_with(**changes):
    settings = connection.settings_dict
    return settings | changes | {"OPTIONS": settings["OPTIONS"] | changes.get("OPTIONS", {})}


def events(caplog):
    return [getattr(record, "event", None) for record in caplog.records]


def results():
    return {
        (run.status, run.failures, sum("(interrupted)" not in each for each in run.worker_ids))
        for run in Run.objects.all()
    }


@contextmanager
def new_sessions_read_only():
    """Open sessions stay as they are, when it begins and when it ends."""
    database = connection.ops.quote_name(connection.settings_dict["NAME"])
    with connect() as session:
        session.execute(f"ALTER DATABASE {database} SET default_transaction_read_only = on")
        try:
            yield
        finally:
            session.execute(f"ALTER DATABASE {database} RESET default_transaction_read_only")


@pytest.mark.slow
@pytest.mark.parametrize(
    "database", [{}, {"CONN_MAX_AGE": None}, {"OPTIONS": {"pool": {"min_size": 0, "max_size": 2}}}], ids=str
)
def test_tasks_that_meet_a_read_only_database_go_back_and_finish_once_it_is_writable(
    database, monkeypatch, caplog
):
    """The worker's open sessions can still write, so only the tasks find out."""
    connection.ensure_connection()
    with running(Worker(listen=False, interval=0.05, concurrency=2)), monkeypatch.context() as patch:
        run_in("queued")
        until(lambda: results() == {("completed", 0, 1)}, "the worker has connected")
        # Not this thread's connection, which is open already.
        patch.setitem(connections.settings, "default", settings_with(**database))
        with new_sessions_read_only():
            for _ in range(4):
                queue(WRITE)
            until(lambda: "attempt_excused" in events(caplog), "a task meets the outage")
            until(lambda: "claim_failed" in events(caplog), "the dispatcher waits")
        until(lambda: not Run.objects.filter(status="running").exists(), "all runs end")
    if pool := type(connections["default"])._connection_pools.pop("default", None):
        pool.close()

    assert results() == {("completed", 0, 1)}
    assert len(worker_tasks.STARTS) <= 4 + 2
    assert events(caplog).count("database_unwritable") == events(caplog).count("database_writable") == 1


def test_an_idle_worker_says_that_its_database_is_read_only(caplog):
    connection.ensure_connection()
    with new_sessions_read_only(), running(Worker(listen=False, interval=0.05)):
        until(lambda: "database_unwritable" in events(caplog), "the worker says so")

    assert "read-only" in caplog.text


def test_a_session_that_is_read_only_from_an_outage_that_the_worker_missed_costs_nothing():
    lease = claimed_lease()
    availability = worker_context().availability
    connection.close()
    with new_sessions_read_only():
        connection.ensure_connection()
    try:
        excused = availability.excuses(lease, time.monotonic(), errors.ReadOnlySqlTransaction())
    finally:
        connection.close()

    assert excused


@pytest.mark.parametrize(
    "statements",
    [
        ["BEGIN READ ONLY", WRITE],
        ["SET default_transaction_read_only = on", WRITE],
        ["SET statement_timeout = 1", "SELECT pg_sleep(30)"],
        ["SELECT 1 / 0"],
    ],
    ids=lambda statements: statements[0],
)
def test_a_task_that_fails_on_a_writable_database_fails_as_usual(statements):
    queue(*statements)

    run_until_idle()

    assert (results(), len(worker_tasks.STARTS)) == ({("failed", 1, 1)}, 1)


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"options": "-c default_transaction_read_only=on"}, "read-only"),
        ({"dbname": "gone"}, "does not exist"),
    ],
    ids=["read-only", "unreachable"],
)
def test_a_task_that_writes_to_a_replica_fails_as_usual(options, said, monkeypatch):
    monkeypatch.setitem(connections.settings, "replica", settings_with(OPTIONS=options))
    # Django's test case lets threads connect only to the aliases that it knew at its start.
    monkeypatch.setattr(type(connections["default"]), "ensure_connection", connect_unless_open)
    queue(WRITE, using="replica")

    run_until_idle()

    assert (results(), len(worker_tasks.STARTS)) == ({("failed", 1, 1)}, 1)
    assert said in Run.objects.get().errors[0]["traceback"]


def connect_unless_open(self):
    if self.connection is None:
        with self.wrap_database_errors:
            self.connect()


@pytest.mark.slow
def test_a_running_task_that_loses_its_connection_costs_nothing():
    queue(WRITE, gate="lost")
    with running(Worker(listen=False, interval=0.05)), connection.cursor() as cursor:
        GATES.wait("lost started")
        cursor.execute(
            "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity"
            " WHERE datname = current_database() AND pid <> pg_backend_pid()"
            " AND backend_type = 'client backend'"
        )
        GATES["lost"].set()
        until(lambda: Run.objects.get().status != "running", "the run ends")

    assert results() == {("completed", 0, 1)}


@pytest.mark.parametrize("statement", ["SELECT pg_terminate_backend(pg_backend_pid())", DISK_FULL])
def test_a_task_that_always_causes_the_error_is_excused_once(statement):
    queue(statement)

    run_until_idle()

    assert (results(), len(worker_tasks.STARTS)) == ({("failed", 1, 1)}, 2)


def test_a_run_that_meets_an_outage_at_every_start_is_excused_ten_times():
    availability, lease = worker_context().availability, claimed_lease()
    availability.failed(DISPATCHER, errors.CannotConnectNow())

    excused = [availability.excuses(lease, 0.0, errors.CrashShutdown()) for _ in range(12)]

    assert excused == [True] * 10 + [False] * 2


@pytest.mark.slow
def test_a_full_disk_stops_claims_until_there_is_space(caplog):
    """An event trigger stands in for the disk: it refuses the table with which the worker looks for space."""
    with connection.cursor() as cursor:
        cursor.execute(
            "CREATE FUNCTION no_space() RETURNS event_trigger LANGUAGE plpgsql"
            " AS $$ BEGIN RAISE disk_full; END $$;"
            " CREATE EVENT TRIGGER no_space ON ddl_command_start WHEN TAG IN ('CREATE TABLE AS')"
            " EXECUTE FUNCTION no_space()"
        )
        queue("CREATE TEMPORARY TABLE report AS SELECT 1")
        with running(Worker(listen=False, interval=0.05)):
            try:
                until(lambda: events(caplog).count("claim_failed") > 2, "the dispatcher waits")
                starts = len(worker_tasks.STARTS)
            finally:
                cursor.execute("DROP FUNCTION no_space CASCADE")
            until(lambda: Run.objects.get().status != "running", "the run ends")

    assert (starts, results()) == (1, {("completed", 0, 1)})


def test_after_an_outage_leases_are_renewed_before_anything_is_claimed():
    context = worker_context()
    availability, wakeup = context.availability, context.state.dispatcher_wakeup
    availability.failed(HEARTBEAT, errors.ReadOnlySqlTransaction())
    with context.connections.own():
        availability.verify([], 60)

    assert (availability.allows_claims, wakeup.is_requested) == (False, False)
    polls = []
    wakeup.request = lambda: polls.append(availability.allows_claims)
    availability.succeeded(HEARTBEAT)
    assert polls == [True]
