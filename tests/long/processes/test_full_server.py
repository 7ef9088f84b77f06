"""Worker processes on a server with PostgreSQL's default of 100 connections."""

import json
import signal
import time
from contextlib import closing

import psycopg
import pytest

from example_project.devserver.postgres import PrivateServer
from tests.long.processes.stage import Stage, until
from tests.long.processes.test_celery import send


@pytest.fixture
def stage(tmp_path):
    """A stage whose workers have an ordinary role, so that the test can still connect when they cannot."""
    with PrivateServer(options={"max_connections": 100}) as server:
        with psycopg.connect(server.dsn, autocommit=True) as connection:
            connection.execute("CREATE ROLE shop LOGIN PASSWORD 'shop'")
            connection.execute("CREATE DATABASE shop OWNER shop")
        with closing(ShopStage(server, "shop", tmp_path)) as made:
            made.tenantfair = {"DEFAULT_MAX_ACTIVE_RUNS": 1000}
            done = made.manage("migrate", "--verbosity=0")
            assert done.returncode == 0, done.stderr
            yield made


class ShopStage(Stage):
    settings = "tests.long.processes.ordinary_role"


def failures(stage):
    return stage.query("SELECT sum(failures) AS n FROM tenantfair_run")[0]["n"]


def waits(worker):
    return worker.said().count("waits for a connection")


def warnings(stage):
    done = stage.manage("tenantfair_health", "--format=json")
    assert done.returncode == 0, done.stderr
    return {each["kind"]: each["message"] for each in json.loads(done.stdout)["warnings"]}


def test_one_tenants_coroutines_leave_the_server_to_others(stage):
    stage.tenantfair["RESERVE_PROCESS"] = False
    (queried := stage.folder / "queried").touch()
    worker = stage.start_worker("--event-loop", "--concurrency", "1000")
    stage.enqueue("connection_tasks.query_and_await", str(stage.folder), count=200)
    until(lambda: len(queried.read_text()) == 200 or failures(stage), "all have queried, and await")

    assert len(stage.query("SELECT pid FROM pg_stat_activity WHERE datname = current_database()")) <= 20 + 7
    for number in range(5):
        stage.until_completed(*stage.enqueue("connection_tasks.query_on_loop", tenant=f"quiet{number}"))
    assert warnings(stage) == {}
    (stage.folder / "open").touch()
    stage.until_all("completed")
    assert failures(stage) == 0
    assert "waits for a connection" not in worker.said()


def test_four_default_workers_warn_before_they_fill_it_and_then_spend_no_retry(stage):
    workers = [stage.start_worker() for _ in range(4)]
    warning = "can use 112 connections, and max_connections allows 97"
    until(lambda: any(warning in worker.said() for worker in workers), "a worker warns")
    assert warning in warnings(stage)["connections_scarce"]

    # Connected before: a client that is being refused takes one of the superuser's places for a moment.
    with stage.connect() as session:
        stage.enqueue("connection_tasks.query_and_wait", str(stage.folder), count=400)
        until(lambda: any(map(waits, workers)), "a task is refused")
        (stage.folder / "open").touch()

        outcomes = "SELECT count(*) FILTER (WHERE status = 'completed'), sum(failures) FROM tenantfair_run"
        until(lambda: session.execute(outcomes).fetchone()[0] == 400, "all runs complete")
        assert session.execute(outcomes).fetchone() == (400, 0)


@pytest.mark.parametrize(
    ("limited", "has_pool"), [("ROLE", False), ("DATABASE", False), ("ROLE", True)], ids=str
)
def test_a_connection_limit_costs_no_retry_wherever_the_task_runs(stage, monkeypatch, limited, has_pool):
    monkeypatch.setenv("PROCESS_POOL", "1" * has_pool)
    stage.tenantfair["SHARE"] = "starts"
    worker = stage.start_worker("--event-loop", "--concurrency=10")
    stage.until_completed(*stage.enqueue("loop_tasks.apart"))
    stage.query(f"ALTER {limited} shop CONNECTION LIMIT 17")
    assert f"the {limited.lower()}'s CONNECTION LIMIT allows 17" in warnings(stage)["connections_scarce"]

    stage.query(f"ALTER {limited} shop CONNECTION LIMIT 1")
    for name in ("query", "query_on_loop", "query_apart"):
        (run_id,) = stage.enqueue(f"connection_tasks.{name}")
        worker.until_said(f"Run {run_id} waits for a connection")
    stage.until_completed(*stage.enqueue("quick", tenant="needs-none"))
    stage.query(f"ALTER {limited} shop CONNECTION LIMIT -1")

    stage.until_all("completed")
    assert failures(stage) == 0


PLACES = {
    "threads": ("mail_and_query", []),
    "processes": ("mail_and_query", ["--pool=processes"]),
    "single use": ("mail_and_query_apart", []),
    "own loop": ("mail_and_query_on_loop", []),
    "shared loop": ("mail_and_query_on_loop", ["--event-loop"]),
    "a loop's job": ("mail_and_query_in_a_job", ["--event-loop"]),
    "celery": (None, []),
    "celery's processes": (None, ["--pool=processes", "--max-tasks=1"]),
}


def start_and_fill(stage, monkeypatch, place, connections, workers=1):
    """Start workers, let the server refuse all further connections, and start twelve runs that mail."""
    name, options = PLACES[place]
    monkeypatch.setenv("PROCESS_POOL", "1" * (connections == "pool"))
    monkeypatch.setenv("PROCESS_KEEPS", "1" * (connections == "kept"))
    stage.tenantfair |= {"DEFAULT_TIMEOUT": 20, "SHARE": "starts", "LEASE_SECONDS": 30}
    if not name:
        stage.tenantfair |= {"CELERY": {"APP": "tests.long.processes.mail_tasks.app"}, "POOL": "threads"}
        send(stage, *["app.send_task('mail_and_query', countdown=3600)"] * 12)
    started = [stage.start_worker(f"--concurrency={12 // workers}", *options) for _ in range(workers)]
    stage.until_completed(*stage.enqueue("loop_tasks.apart"))
    until(lambda: sessions(stage) == 4 * workers, "the workers have their own connections")
    stage.query("ALTER ROLE shop CONNECTION LIMIT 1")
    if name:
        stage.enqueue(f"mail_tasks.{name}", count=12)
    else:
        stage.query("UPDATE tenantfair_run SET wake_at = now() WHERE finished_at IS NULL")
    until(lambda: len(stage.ledger.events("mail")) == 12, "all have sent their mail")
    return started


def sessions(stage):
    return len(
        stage.query(
            "SELECT pid FROM pg_stat_activity WHERE usename = 'shop' AND datname = current_database()"
        )
    )


def mails_and_failures(stage):
    stage.until_all("completed")
    return len(stage.ledger.events("mail")), failures(stage)


@pytest.mark.parametrize("place", ["threads", "processes", "shared loop"])
def test_twelve_runs_send_twelve_mails_on_a_server_that_is_full_for_40_seconds(stage, monkeypatch, place):
    [worker] = start_and_fill(stage, monkeypatch, place, "new")

    time.sleep(40)  # the fault under test: it outlasts the tasks' time limit and their leases
    assert waits(worker) == 12
    stage.query("ALTER ROLE shop CONNECTION LIMIT -1")

    assert mails_and_failures(stage) == (12, 0)
    assert waits(worker) == 12


@pytest.mark.parametrize(
    ("place", "connections", "workers"),
    [
        *((place, "new", 1) for place in PLACES),
        *((place, "pool", 1) for place in ("processes", "shared loop")),
        *((place, "kept", 3) for place in ("threads", "processes", "shared loop")),
    ],
)
def test_one_free_connection_serves_all_that_wait(stage, monkeypatch, place, connections, workers):
    started = start_and_fill(stage, monkeypatch, place, connections, workers)
    until(lambda: sum(map(waits, started)) >= 5, "they wait")

    stage.query(f"ALTER ROLE shop CONNECTION LIMIT {4 * workers + 1}")

    until(lambda: set(stage.statuses()) == {"completed"}, "all complete", 180)
    assert mails_and_failures(stage) == (12, 0)


def test_a_celery_task_without_acks_late_waits_before_it_begins(stage):
    stage.tenantfair |= {"CELERY": {"APP": "tests.long.processes.mail_tasks.app"}, "SHARE": "starts"}
    stage.tenantfair["POOL"] = "threads"
    send(stage, *["app.send_task('mail_once', countdown=3600)"] * 12)
    worker = stage.start_worker("--concurrency=12")
    stage.until_completed(*stage.enqueue("loop_tasks.apart"))
    until(lambda: sessions(stage) == 4, "the worker has its own connections")
    stage.query("ALTER ROLE shop CONNECTION LIMIT 1")
    stage.query("UPDATE tenantfair_run SET wake_at = now() WHERE finished_at IS NULL")
    until(lambda: waits(worker) >= 5, "they wait")
    assert stage.ledger.events("mail") == []

    stage.query("ALTER ROLE shop CONNECTION LIMIT 5")

    assert mails_and_failures(stage) == (12, 0)


def test_a_coroutine_that_awaits_gives_the_only_connection_up(stage):
    stage.tenantfair["RESERVE_PROCESS"] = False
    stage.start_worker("--event-loop", "--concurrency=100")
    until(lambda: sessions(stage) == 4, "the worker has its own connections")
    stage.query("ALTER ROLE shop CONNECTION LIMIT 5")

    stage.enqueue("mail_tasks.mail_query_and_await", 30, str(stage.folder), count=30)

    assert mails_and_failures(stage) == (30, 0)


def test_explain_and_the_health_check_name_the_full_server(stage, monkeypatch):
    [worker] = start_and_fill(stage, monkeypatch, "threads", "new")
    until(lambda: waits(worker) == 12, "all wait")
    until(lambda: stage.query("SELECT id FROM tenantfair_workerstatus WHERE busy = 12"), "it has reported")
    [running] = stage.query("SELECT run_id FROM tenantfair_run WHERE finished_at IS NULL LIMIT 1")
    [behind] = stage.enqueue("quick", tenant="globex")
    stage.settings = Stage.settings  # the superuser can still connect

    for run_id in (running["run_id"], behind):
        assert "The database server is full" in stage.manage("tenantfair_explain", str(run_id)).stdout
    warning = warnings(stage)["connections_scarce"]
    assert warning.startswith("The server is full")
    assert "the role's CONNECTION LIMIT allows 1" in warning


def test_a_drain_gives_the_waiting_runs_back(stage, monkeypatch):
    stage.tenantfair["DRAIN_TIMEOUT"] = 1
    [worker] = start_and_fill(stage, monkeypatch, "threads", "new")

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 75
    assert (stage.query("SELECT id FROM tenantfair_run WHERE claim_token IS NOT NULL"), failures(stage)) == (
        [],
        0,
    )
