"""Worker processes on a server with PostgreSQL's default of 100 connections."""

import json
import re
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


def warnings(stage):
    done = stage.manage("tenantfair_health", "--format=json")
    assert done.returncode == 0, done.stderr
    return {each["kind"]: each["message"] for each in json.loads(done.stdout)["warnings"]}


def test_one_tenants_coroutines_leave_the_server_to_others(stage):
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
    assert "put off" not in worker.said()


def test_eight_default_workers_warn_before_they_fill_it_and_then_spend_no_retry(stage):
    workers = [stage.start_worker() for _ in range(8)]
    warning = "can use 112 connections, and max_connections allows 97"
    until(lambda: any(warning in worker.said() for worker in workers), "a worker warns")
    assert warning in warnings(stage)["connections_scarce"]

    # Connected before: a client that is being refused takes one of the superuser's places for a moment.
    with stage.connect() as session:
        stage.enqueue("connection_tasks.query_and_wait", str(stage.folder), count=400)
        until(
            lambda: sum(each.said().count("no connection left") for each in workers) > 100, "many are refused"
        )
        (stage.folder / "open").touch()

        outcomes = "SELECT count(*) FILTER (WHERE status = 'completed'), sum(failures) FROM tenantfair_run"
        until(lambda: session.execute(outcomes).fetchone()[0] == 400, "all runs complete")
        assert session.execute(outcomes).fetchone() == (400, 0)


@pytest.mark.parametrize(
    ("limited", "has_pool"), [("ROLE", False), ("DATABASE", False), ("ROLE", True)], ids=str
)
def test_a_connection_limit_costs_no_retry_wherever_the_task_runs(stage, monkeypatch, limited, has_pool):
    monkeypatch.setenv("PROCESS_POOL", "1" * has_pool)
    worker = stage.start_worker("--event-loop")
    stage.until_completed(*stage.enqueue("loop_tasks.apart"))
    stage.query(f"ALTER {limited} shop CONNECTION LIMIT 17")
    assert f"the {limited.lower()}'s CONNECTION LIMIT allows 17" in warnings(stage)["connections_scarce"]

    stage.query(f"ALTER {limited} shop CONNECTION LIMIT 1")
    for name in ("query", "query_on_loop", "query_apart"):
        (run_id,) = stage.enqueue(f"connection_tasks.{name}")
        worker.until_said(f"Run {run_id} is put off")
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


@pytest.mark.parametrize(
    ("place", "has_pool"),
    [*((place, False) for place in PLACES), ("threads", True), ("shared loop", True), ("celery", True)],
)
def test_only_the_run_that_met_the_first_refusal_repeats_its_mail(stage, monkeypatch, place, has_pool):
    def enqueue(count):
        if name:
            stage.enqueue(f"mail_tasks.{name}", count=count)
        else:
            stage.query("UPDATE tenantfair_run SET wake_at = now() WHERE run_id = ANY(%s)", sent[-count:])
            del sent[-count:]

    def put_off():
        return re.findall(r"Run (\S+) is put off", worker.said())

    name, options = PLACES[place]
    monkeypatch.setenv("PROCESS_POOL", "1" * has_pool)
    if not name:
        stage.tenantfair["CELERY"] = {"APP": "tests.long.processes.mail_tasks.app"}
        send(stage, *["app.send_task('mail_and_query', countdown=3600)"] * 4)
        sent = [row["run_id"] for row in stage.query("SELECT run_id FROM tenantfair_run")]
    worker = stage.start_worker("--concurrency=3", *options)
    stage.until_completed(*stage.enqueue("loop_tasks.apart"))
    stage.query("ALTER ROLE shop CONNECTION LIMIT 1")

    enqueue(1)
    until(put_off, "the first run is put off")
    enqueue(3)
    until(lambda: len(set(put_off())) == 4 and len(put_off()) > 5, "all runs are put off, and some again")
    assert len(stage.ledger.events("mail")) == 1
    stage.query("ALTER ROLE shop CONNECTION LIMIT -1")

    # A pool waits longer after each refusal.
    until(lambda: set(stage.statuses()) == {"completed"}, "all complete", 180)
    mails = stage.ledger.events("mail")
    assert (len(mails), failures(stage)) == (5, 0)
    assert name or sum(mail["redelivered"] for mail in mails) == 1


def test_coroutines_keep_the_few_sessions_that_come_free(stage):
    worker = stage.start_worker("--event-loop", "--concurrency=100")
    stage.until_completed(*stage.enqueue("loop_tasks.apart"))
    stage.query("ALTER ROLE shop CONNECTION LIMIT 1")
    stage.enqueue("mail_tasks.mail_slowly_and_query")
    worker.until_said("is put off")
    stage.enqueue("mail_tasks.mail_slowly_and_query", count=59)
    until(lambda: worker.said().count("is put off") > 20, "many are refused")

    own = "SELECT pid FROM pg_stat_activity WHERE usename = 'shop' AND datname = current_database()"
    stage.query(f"ALTER ROLE shop CONNECTION LIMIT {len(stage.query(own)) + 3}")

    until(lambda: set(stage.statuses()) == {"completed"}, "all complete", 180)
    assert (len(stage.ledger.events("mail")), failures(stage)) == (61, 0)
