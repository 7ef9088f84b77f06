"""The reports of real worker processes: under a supervisor, after a forced stop, and through PgBouncer."""

import signal

import psycopg
import pytest

from tests.long.faults.outside import _bouncer
from tests.long.faults.scenario import NotRun
from tests.long.processes.stage import until


def rows(stage):
    return stage.query("SELECT * FROM tenantfair_workerstatus ORDER BY worker_id, started_at")


def test_a_supervisor_replaces_the_child_that_was_asked_to_drain(stage):
    supervisor = stage.start_worker("--processes=2", "--worker-id=shop")
    until(lambda: len(rows(stage)) == 2, "both children have reported")
    asked, kept = rows(stage)

    done = stage.manage(
        "shell", "-c", "from tenantfair import monitoring; monitoring.request_drain('shop-1')"
    )

    assert done.returncode == 0, done.stderr
    until(lambda: any(row["pid"] not in (asked["pid"], kept["pid"]) for row in rows(stage)), "a successor")
    successor, other = rows(stage)
    assert (successor["worker_id"], successor["drain_requested_at"]) == ("shop-1", None)
    assert other["id"] == kept["id"]
    supervisor.signal(signal.SIGTERM)
    assert supervisor.exit_code() == 0
    assert rows(stage) == []


def test_a_worker_that_is_forced_to_stop_leaves_its_row(stage):
    (run_id,) = stage.enqueue("hold", str(stage.gate()))
    worker = stage.start_worker("--drain-timeout=3600")
    stage.until_started(run_id)

    worker.signal(signal.SIGTERM)
    until(lambda: any(row["is_draining"] for row in rows(stage)), "the drain is reported")
    worker.force(signal.SIGTERM)

    assert worker.exit_code() == 1
    assert [row["run_ids"] for row in rows(stage)] == [[run_id]]


def test_a_worker_reports_through_pgbouncer_and_leaves_no_setting_behind(stage, monkeypatch):
    stage.enqueue("quick", count=3)
    try:
        with _bouncer(stage, 1) as bouncer:
            environment = stage.environment() | {"DATABASE_URL": bouncer.url(stage.database)}
            monkeypatch.setattr(stage, "environment", lambda: environment)
            worker = stage.start_worker("--no-listen")
            counted = "SELECT sum(completed) AS n FROM tenantfair_activitybucket WHERE seconds = 60"
            until(lambda: stage.query(counted) == [{"n": 3}] and rows(stage), "the reports arrive")
            worker.signal(signal.SIGTERM)
            assert worker.exit_code() == 0
            with psycopg.connect(bouncer.url(stage.database)) as pooled:
                changed = "SELECT name FROM pg_settings WHERE source = 'session' AND name = ANY (%s)"
                assert pooled.execute(changed, [["lock_timeout", "synchronous_commit"]]).fetchall() == []
    except NotRun as reason:
        pytest.skip(str(reason))
    assert rows(stage) == []
