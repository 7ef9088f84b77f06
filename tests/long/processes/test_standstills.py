"""When real workers stand still, their logs say where the tasks are, and the commands what they wait for."""

import json
import re
import signal
from datetime import timedelta
from importlib.resources import files

import pytest

from tests.long.processes.stage import until
from tests.support.db.rows import in_background

MODULE = "tests.long.processes.hanging_tasks"
MAIL = r"\S+/hanging_tasks\.py:\d+ in send_mail, inside threading\.wait"
FETCH = r"\S+/hanging_tasks\.py:\d+ in fetch, inside asyncio\.tasks\.sleep"

BLOCKED = "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"


@pytest.mark.parametrize(
    ("options", "tasks"),
    [
        pytest.param([], ["plain", "plain", "awaiting", "delegating", "blocking", "mail"], id="threads"),
        pytest.param(["--event-loop"], ["awaiting", "awaiting", "delegating"], id="loop"),
        pytest.param(["--pool=processes"], ["plain", "awaiting"], id="processes"),
    ],
)
def test_a_standstill_and_a_cut_off_are_logged_with_the_line_of_each_task(make_stage, options, tasks):
    stage = make_stage(
        POOL="threads",
        CELERY={"APP": f"{MODULE}.app"},
        DEFAULT_MAX_ACTIVE_RUNS=10,
        RESERVE=0,
        LEASE_SECONDS=60,
    )
    stage.settings = "tests.long.processes.impatient"
    ids = [stage.enqueue(f"hanging_tasks.{task}", "secret")[0] for task in tasks if task != "mail"]
    if "mail" in tasks:
        assert stage.manage("shell", "-c", f"from {MODULE} import mail; mail.delay('secret')").returncode == 0
    worker = stage.start_worker(f"--concurrency={len(tasks)}", "--drain-timeout=0", *options)

    until(lambda: len(stage.ledger.events("hangs")) == len(tasks), "all tasks hang")
    (stage.folder / "all-hang").touch()
    until(lambda: worker.said().count("at a standstill") >= len(set(tasks)), "all groups are logged")
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 75

    said = worker.said()
    assert said.count("at a standstill") == len(set(tasks))
    for task in tasks:
        runs = r"2 runs of \S+%s are" if tasks.count(task) > 1 else r"1 run of \S+%s is"
        assert re.search(f"standstill: {runs % task} at {FETCH if task == 'awaiting' else MAIL}", said)
    for run_id, task in zip(ids, tasks, strict=False):
        assert re.search(
            f"Run {run_id} of {MODULE}.{task} is cut off at {FETCH if task == 'awaiting' else MAIL}", said
        )
    assert "secret" not in said


def test_with_the_quick_starts_settings_a_worker_logs_only_once_it_lends_no_more(make_stage):
    stage = make_stage(RESERVE_PROCESS=True, DEFAULT_MAX_ACTIVE_RUNS=100, CONCURRENCY=20, LEASE_SECONDS=60)
    stage.settings = "tests.long.processes.impatient"
    worker, switch = stage.start_worker(), stage.folder / "all-hang"
    until(lambda: worker.said().count(" started on ") == 2, "the reserve starts")

    stage.enqueue("hanging_tasks.plain", "secret")
    until(lambda: stage.ledger.events("hangs"), "one task hangs")
    switch.touch()
    until(lambda: len(stage.ledger.events("checked")) >= 6, "the workers look several times")
    assert "standstill" not in worker.said()

    stage.enqueue("hanging_tasks.plain", "secret", count=30)
    worker.until_said(f"runs of {MODULE}.plain are at")


def findings(stage):
    done = stage.manage("tenantfair_health", "--format=json", "--timeout=1m", "--max-stall=1s")
    found = json.loads(done.stdout)
    return {each["kind"]: each["message"] for each in found["problems"] + found["warnings"]}


def until_all_say(stage, words, *kinds):
    """Return the findings once these kinds are among them, and all have the same cause."""

    def agreeing():
        found = findings(stage)
        return found.keys() >= set(kinds) and all(words in each for each in found.values()) and found

    return until(agreeing, f"all findings say {words!r}", 120)


def test_a_migration_that_waits_behind_a_long_transaction_is_traced_to_that(make_stage):
    stage = make_stage(DEFAULT_MAX_ACTIVE_RUNS=10, RESERVE=0, LEASE_SECONDS=60)
    stage.query("CREATE TABLE orders ()")
    stage.start_worker()
    with stage.connect(application_name="report") as report, stage.connect() as migration:
        with report.transaction():
            report.execute("TABLE orders")
            migrated = in_background(migration.execute, "ALTER TABLE orders ADD paid boolean")
            until(lambda: stage.query(BLOCKED), "the migration waits")
            stage.enqueue("hanging_tasks.query", count=4)
            until(lambda: len(stage.query(BLOCKED)) == 5, "all wait")
            stage.enqueue("hanging_tasks.query", tenant="globex")
            holder = f"pid {report.info.backend_pid}, application 'report'"

            until_all_say(stage, f"5 database sessions wait for a lock. It is held by: {holder}", "stalled")
            assert holder in stage.manage("tenantfair_explain", "--tenant=globex").stdout
        migrated.result(60)

    stage.until_all("completed")


def test_a_lost_standby_is_blamed_and_no_worker_or_tenant(make_stage):
    def require_standby(name):
        stage.query(f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        stage.query("SELECT pg_reload_conf()")

    def write(statement):
        with stage.connect(options="-c synchronous_commit=local") as session:
            return session.execute(statement).fetchone()[0]

    def enqueue():
        return write(
            "INSERT INTO tenantfair_run (run_id, tenant_id, task_path, wake_at) VALUES (gen_random_uuid(),"
            " gen_random_uuid(), 'tests.long.processes.tasks.quick', now() - interval '1 hour')"
            " RETURNING run_id::text"
        )

    stage, cause = make_stage(LEASE_SECONDS=15), "Commits wait for a synchronous standby."
    worker = stage.start_worker()
    until(lambda: stage.query("SELECT id FROM tenantfair_workerstatus"), "the worker reports")
    require_standby("nobody")
    try:
        waiting = (
            "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND datname = current_database()"
        )
        until(lambda: enqueue() and stage.query(waiting), "a commit of the worker waits")
        due = enqueue()
        said = list(until_all_say(stage, cause, "stalled").values())
        explained, examined = stage.manage("tenantfair_explain", due), stage.manage("tenantfair_doctor")
        # In time, its reports are held up too.
        worker.signal(signal.SIGSTOP)
        write("UPDATE tenantfair_workerstatus SET seen_at = seen_at - interval '1 minute' RETURNING id")
        said += until_all_say(stage, cause, "no_worker", "stalled").values()
    finally:
        require_standby("")
        worker.signal(signal.SIGCONT)

    assert not re.search("tenant|alive", " ".join(said))
    assert explained.stdout.startswith(f"{cause} Bring the standby back.")
    assert "commits wait for a synchronous standby" in examined.stdout
    stage.until_completed(due)


def test_a_wait_for_the_standby_is_as_old_as_its_commit_and_not_as_its_statement(make_stage):
    """One statement of a backfill commits often, and so is always waiting for a distant standby."""
    stage = make_stage()
    server_waits = files("tenantfair").joinpath("sql/explain/server_waits.sql").read_text()
    backfill = """DO $$ BEGIN
        SET LOCAL synchronous_commit = local; PERFORM pg_advisory_xact_lock(7); COMMIT;
        WHILE NOT pg_try_advisory_xact_lock(8) LOOP
            PERFORM pg_logical_emit_message(true, 'part', ''); COMMIT;
        END LOOP;
    END $$"""
    ages = "SELECT now() - query_start FROM pg_stat_activity WHERE pid = %s AND wait_event = %s"

    with stage.connect() as reader, stage.connect() as writer:
        pid = writer.info.backend_pid

        def age(wait):
            return (reader.execute(ages, [pid, wait]).fetchone() or [timedelta(0)])[0]

        def blamed(least):
            return reader.execute(server_waits, {"databases": [], "age": least}).fetchall()

        reader.execute("SELECT pg_advisory_lock(7), pg_advisory_lock(8)")
        reader.execute("ALTER SYSTEM SET synchronous_standby_names = 'nobody'")
        reader.execute("SELECT pg_reload_conf()")
        try:
            done = in_background(writer.execute, backfill)
            until(lambda: age("advisory"), "the statement has begun")
            reader.execute("SELECT pg_advisory_unlock(7)")
            until(lambda: age("SyncRep"), "a later commit of it waits")

            with reader.transaction():
                assert (blamed(age("SyncRep")), len(blamed(timedelta(0)))) == ([], 1)
        finally:
            reader.execute("ALTER SYSTEM RESET synchronous_standby_names")
            reader.execute("SELECT pg_reload_conf(), pg_advisory_unlock_all()")
        done.result(60)
