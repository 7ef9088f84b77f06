"""A worker reports itself and its activity, obeys a request to drain, and works when it cannot report."""

import os
from contextlib import ExitStack
from datetime import timedelta

import pytest
from django.db import OperationalError, connection, transaction
from django.db.migrations.recorder import MigrationRecorder
from django.utils import timezone

from tenantfair import __version__, audit, monitoring, schema
from tenantfair.exceptions import InvalidOption, SchemaMismatch, WorkerNotFound
from tenantfair.models import AuditEntry, Run, WorkerStatus
from tenantfair.monitoring import activity
from tenantfair.worker import Worker
from tenantfair.worker.services import reporter
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import policy_in_force, run_in, worker_status
from tests.support.worker_parts import GATES, run_until_idle, running, until

pytestmark = pytest.mark.django_db(transaction=True)

TASKS = "tests.worker.worker_tasks"


@pytest.fixture(autouse=True)
def fast_reports(monkeypatch):
    policy_in_force()
    monkeypatch.setattr(reporter, "_BEAT_SECONDS", 0.05)
    monkeypatch.setattr(reporter, "_CLEAN_EXIT_SECONDS", LONGEST_WAIT_SECONDS)


def worker(**options):
    return Worker(**{"listen": False, "interval": 0.05, "concurrency": 2, **options})


def quick_run(**columns):
    return run_in("queued", task_path=f"{TASKS}.thread_name", args=[], kwargs={}, **columns)


def until_completed(run):
    until(Run.objects.filter(pk=run.pk, status="completed").exists, "the run is completed")


def total(name):
    return sum(getattr(point, name) for point in monitoring.series("hour"))


def events(caplog):
    return [record.event for record in caplog.records if getattr(record, "event", "").startswith("report")]


def test_a_worker_describes_itself_and_drains_on_request(monkeypatch):
    monkeypatch.setattr(reporter, "_CHECK_SECONDS", 0.01)
    run = run_in("queued", task_path=f"{TASKS}.meet", args=["reported"], kwargs={})
    with running(mine := worker(worker_id="w", queues=["default"], listen=True)) as code:
        row = until(WorkerStatus.objects.filter(busy=1, is_listening=True).first, "the run is reported")
        assert (row.worker_id, row.pid, row.version, row.threads) == ("w", os.getpid(), __version__, 2)
        assert (row.queues, row.run_ids, row.is_draining) == (["default"], [str(run.run_id)], False)

        with audit.acting_as("night shift"):
            assert monitoring.request_drain("w") == monitoring.request_drain("w") == 1
        until(lambda: mine.drain_deadline and not WorkerStatus.objects.claiming(), "the worker drains")
        # A signal that follows the request is the first one, and forces nothing.
        mine.stop()
        GATES["reported"].set()
        assert code.result(LONGEST_WAIT_SECONDS) == 0

    until_completed(run)
    assert not WorkerStatus.objects.exists()
    entry = AuditEntry.objects.get(action="drain_worker")
    assert (entry.actor, entry.after["worker"]) == ("night shift", "w")


def test_workers_with_one_id_have_a_row_each_and_inherit_no_request():
    old = worker_status(worker_id="w")
    monitoring.request_drain("w")
    with running(first := worker(worker_id="w")), running(worker(worker_id="w")) as code:
        until(lambda: WorkerStatus.objects.count() == 3, "both have reported")
        until_completed(quick_run())
        assert not first.is_asked_to_stop
        first.stop()
        assert first.finished.wait(LONGEST_WAIT_SECONDS)
        assert WorkerStatus.objects.exclude(pk=old.pk).get().drain_requested_at is None
        assert not code.done()


def test_only_a_live_worker_can_be_asked_to_drain():
    worker_status(worker_id="dead", seen_at=timezone.now() - timedelta(minutes=1))
    for name in ("dead", "unknown"):
        with pytest.raises(WorkerNotFound, match=name):
            monitoring.request_drain(name)
    for bad in (None, 7, "a\0"):
        with pytest.raises(InvalidOption):
            monitoring.request_drain(bad)
    assert not AuditEntry.objects.filter(action="drain_worker").exists()


def test_dead_workers_stay_for_an_hour_and_a_lost_row_comes_back():
    for name, minutes in (("recent", 50), ("old", 70)):
        worker_status(worker_id=name, seen_at=timezone.now() - timedelta(minutes=minutes))
    with running(worker(worker_id="w")):
        until(lambda: not WorkerStatus.objects.filter(worker_id="old"), "the old row is deleted")
        WorkerStatus.objects.filter(worker_id="w").delete()
        until(WorkerStatus.objects.filter(worker_id="w").exists, "the row is written again")
    assert WorkerStatus.objects.get().worker_id == "recent"


def test_a_batch_worker_stores_its_activity_at_exit(monkeypatch):
    monkeypatch.setattr(reporter, "_BEAT_SECONDS", 3600)
    failing = {"task_path": f"{TASKS}.execute_sql", "args": [["SELECT secret"]], "kwargs": {}}
    # Due before it existed: the wait begins with the enqueue.
    quick_run(wake_at=timezone.now() - timedelta(days=9), enqueued_at=timezone.now() - timedelta(hours=1))
    quick_run(claim_attempts=1000)
    run_in("queued", retry_limit=0, **failing)
    retried = run_in("queued", retry_limit=30, failures=20, **failing)

    assert run_until_idle() == 0

    retried.refresh_from_db()
    again = retried.failures - 20
    assert [total(name) for name in ("starts", "completed", "failed", "retried")] == [2 + again, 1, 2, again]
    assert 3600 <= max(point.max_wait or 0 for point in monitoring.series("day")) < 7200
    assert {group[:3] for group in monitoring.failure_groups("hour")} == {
        (f"{TASKS}.execute_sql", "builtins.ExceptionGroup", 1),
        (f"{TASKS}.thread_name", "tenantfair.exceptions.RunPoisoned", 1),
    }


@pytest.mark.slow
def test_locked_tables_delay_no_work_and_lose_no_count(caplog):
    runs = [quick_run() for _ in range(3)]
    with ExitStack() as stack:
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("LOCK tenantfair_workerstatus, tenantfair_activitybucket")
            stack.enter_context(running(mine := worker()))
            for run in runs:
                until_completed(run)
            until(
                lambda: len(mine._runtimes[0].reporter._failing) == 3,
                "each kind of report has failed",
            )
            until(lambda: mine.is_healthy, "the worker is healthy")
        until(lambda: total("completed") == 3 and WorkerStatus.objects.exists(), "the reports arrive")
    assert total("starts") == 3
    assert events(caplog) == ["report_failed"]


def test_a_report_that_hangs_does_not_keep_the_worker_from_ending(monkeypatch):
    monkeypatch.setattr(reporter, "_CLEAN_EXIT_SECONDS", 0.01)
    monkeypatch.setattr(reporter.workers, "report", lambda *_, **__: GATES.wait("report"))
    run = quick_run()
    mine = worker(until_idle=True)

    assert mine.run() == 0

    until_completed(run)
    thread = mine._runtimes[0].reporter._thread
    assert thread.is_alive()
    GATES["report"].set()
    thread.join(LONGEST_WAIT_SECONDS)


def test_a_write_whose_answer_was_lost_is_not_counted_twice(monkeypatch):
    record = activity.record

    def record_and_lose_the_answer(*args, **kwargs):
        record(*args, **kwargs)
        monkeypatch.setattr(activity, "record", record)
        with connection.cursor() as cursor, pytest.raises(OperationalError) as lost:
            cursor.execute("SELECT pg_terminate_backend(pg_backend_pid())")
        raise lost.value

    monkeypatch.setattr(activity, "record", record_and_lose_the_answer)
    with running(worker()):
        for number in (1, 2):
            quick_run()
            until(lambda number=number: total("completed") >= number, "the run is counted")
    assert (total("starts"), total("completed")) == (2, 2)


def test_a_role_without_rights_works_and_is_told_the_grant_once(monkeypatch, caplog):
    monkeypatch.setattr(reporter, "_DENIED_SECONDS", 0)
    with connection.cursor() as cursor:
        cursor.execute(
            "CREATE ROLE unreported; GRANT ALL ON ALL TABLES IN SCHEMA public TO unreported;"
            " REVOKE ALL ON tenantfair_workerstatus, tenantfair_activitybucket FROM unreported"
        )
        try:
            monkeypatch.setitem(connection.settings_dict["OPTIONS"], "assume_role", "unreported")
            with running(mine := worker()):
                until_completed(quick_run())
                until(
                    lambda: len(mine._runtimes[0].reporter._failing) == 3,
                    "each kind of report has failed",
                )
                until(lambda: mine.is_healthy, "the worker is healthy")
                (said,) = (text for text in caplog.messages if "may not report" in text)
                cursor.execute(said[said.index("GRANT") :])
                until(lambda: total("completed") == 1 and WorkerStatus.objects.exists(), "the reports arrive")
        finally:
            cursor.execute("DROP OWNED BY unreported; DROP ROLE unreported")
    assert events(caplog) == ["report_not_granted"]


@pytest.mark.parametrize("name", ["0999_later", "0999_later_fits_0998"])
def test_an_idle_worker_stops_after_a_migration_that_it_does_not_fit(name, caplog, settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"SHARE": "slots", "RESERVE": 0}
    recorder, verified = MigrationRecorder(connection), []
    verify = schema.verify
    with pytest.MonkeyPatch.context() as patch, running(worker()) as code:
        until(WorkerStatus.objects.exists, "the worker has started")
        patch.setattr(schema, "verify", lambda alias: verified.append(verify(alias)))
        try:
            recorder.record_applied("tenantfair", "0998_compatible_fits_0013")
            until(lambda: verified, "the worker has looked")
            until_completed(quick_run())

            recorder.record_applied("tenantfair", name)
            with pytest.raises(SchemaMismatch, match=name):
                code.result(LONGEST_WAIT_SECONDS)
        finally:
            recorder.migration_qs.filter(app="tenantfair", name__startswith="099").delete()

    assert [record.event for record in caplog.records if record.levelname != "INFO"] == ["domain_unfit"]
