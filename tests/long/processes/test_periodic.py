"""Three workers, and a kill at each step of firing, give one run for each tick and tenant."""

import signal

from tests.long.processes.stage import until

TASKS = "tests.long.processes.periodic_tasks"
# Its latest tick was in 2001, so a tick is due only when the test forgets that one.
RARELY = 10**9


def survive(stage, steps, make_due, has_fired, tenants):
    for _ in range(3):
        stage.start_worker()

    def times_said(text):
        return sum(worker.said().count(text) for worker in stage.workers)

    def runs():
        rows = stage.query("SELECT tenant_id, count(*) AS n FROM tenantfair_run GROUP BY tenant_id")
        return {row["tenant_id"]: row["n"] for row in rows}

    for ticks, step in enumerate(steps, 1):
        (stage.folder / step).touch()
        until(lambda: stage.query(make_due), "a tick is made due")
        until(lambda ticks=ticks: times_said("killed by signal 9") == ticks, f"a worker dies at {step}")
        until(lambda: stage.query(f"SELECT 1 FROM {has_fired}"), "the tick fires")
        assert runs() == dict.fromkeys(tenants, ticks), step
        until(lambda ticks=ticks: times_said(" started on ") == 3 + ticks, "it is replaced")

    for worker in stage.workers:
        worker.signal(signal.SIGTERM)
    assert sorted(worker.exit_code() for worker in stage.workers) == [0] * 3
    assert runs() == dict.fromkeys(tenants, len(steps))


def test_an_entry_of_the_settings(make_stage):
    stage = make_stage(
        PERIODIC={"a": {"task": f"{TASKS}.report", "every": RARELY, "tenants": f"{TASKS}.tenants"}}
    )
    make_due = """
        UPDATE tenantfair_periodictick
        SET last_tick_at = NULL,
            schedules = (SELECT jsonb_object_agg(key, '2000-01-01T00:00Z') FROM jsonb_each(schedules))
        RETURNING name
    """
    steps = ["listing", "periodic_store_tick", "enqueued", "committed"]
    has_fired = "tenantfair_periodictick WHERE last_tick_at IS NOT NULL AND progress IS NULL"
    survive(stage, steps, make_due, has_fired, ["acme", "globex", "initech"])


def test_a_row(stage):
    stage.query(
        "INSERT INTO tenantfair_periodictask"
        " (tenant, name, task, cron, every, timezone, missed, args, kwargs, enabled, last_error)"
        " VALUES ('acme', 'a', %s, '', %s, '', 'once', '[]', '{}', true, '')",
        f"{TASKS}.report",
        RARELY,
    )
    make_due = """
        UPDATE tenantfair_periodictask
        SET last_tick_at = NULL, open_from = '2000-01-01', check_at = '2000-01-01'
        RETURNING id
    """
    steps = ["periodic_store_rows", "enqueued", "committed"]
    survive(stage, steps, make_due, "tenantfair_periodictask WHERE last_tick_at IS NOT NULL", ["acme"])


def test_a_recycled_batch_ends_although_ticks_come_faster_than_their_runs_end(make_stage):
    stage = make_stage(PERIODIC={"a": {"task": f"{TASKS}.linger", "every": 0.1, "tenant": "acme"}})
    stage.query(
        "INSERT INTO tenantfair_periodictick (name, schedules) VALUES ('a', %s)",
        '{"every 0.1": "2000-01-01"}',
    )
    worker = stage.start_worker("--batch", "--processes", "1", "--max-tasks", "1", ready=False)
    assert worker.exit_code() == 0
    ran = "SELECT every(status = 'completed') AND max(tick) < min(enqueued_at) AS ok FROM tenantfair_run"
    assert stage.query(ran) == [{"ok": True}]
