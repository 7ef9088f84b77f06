"""A worker stores its tasks' progress, leaves no row behind, and works on when it cannot store any."""

import logging
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from multiprocessing import Pipe
from uuid import uuid4

import pytest
from django.db import connection, transaction
from django.utils import timezone

from tenantfair import policy, runs
from tenantfair.exceptions import RunNotFound, WaitTimeout
from tenantfair.models import Policy, Progress, Run
from tenantfair.runs.attempts.progress import checked
from tenantfair.worker import Worker, progress
from tenantfair.worker.progress import ProgressWriter
from tenantfair.worker.services import reporter
from tenantfair.worker.task_processes import attempt
from tenantfair.worker.task_processes.child import _CHECK_SECONDS, _REPORT_SECONDS
from tenantfair.worker.task_processes.launcher import Launched
from tenantfair.worker.task_processes.messages import Request
from tenantfair.worker.task_processes.pool import SHARED, ProcessPool, TaskProcess
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.factories import claimed_lease, policy_in_force, run_in, worker_status
from tests.support.worker_parts import GATES, hold, run_until_idle, running, until, worker_context
from tests.worker import worker_tasks

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _fast_reports(monkeypatch):
    policy_in_force()
    monkeypatch.setattr(reporter, "_CHECK_SECONDS", 0.02)
    monkeypatch.setattr(reporter, "_CLEAN_EXIT_SECONDS", LONGEST_WAIT_SECONDS)


def worker(**options):
    return Worker(listen=False, interval=0.05, concurrency=2, **options)


def start(task=worker_tasks.report, *args, tenant_id="acme"):
    """Enqueue a task that reports and waits, and return its id and the event that lets it end."""
    name = str(uuid4())
    return runs.enqueue(task, args=[name, *args], tenant_id=tenant_id), GATES[name]


def until_shown(run_id, *report, tenant_id="acme"):
    def is_shown():
        status = runs.status(run_id, tenant_id=tenant_id)
        return (status.done, status.total, status.message) == report

    until(is_shown, f"the progress is {report}")


def complete(run_id, gate):
    gate.set()
    assert runs.wait(run_id, timeout=LONGEST_WAIT_SECONDS).state == "completed"


def reporting(context, *report):
    held = hold(context, claimed_lease(tenant_id="acme"))
    held.monitor.meter.latest = checked(*report)
    return held


def count_statements(work):
    sent, send = [], progress.send_report
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(progress, "send_report", lambda *args: (sent.append(args), send(*args)))
        work()
    return len(sent)


@pytest.mark.parametrize(
    ("task", "event_loop"),
    [
        (worker_tasks.report, False),
        (worker_tasks.report_in_thread, False),
        (worker_tasks.report_in_coroutine, False),
        (worker_tasks.report_in_coroutine, True),
    ],
    ids=["atomic", "thread", "coroutine", "shared loop"],
)
def test_others_see_the_progress_until_the_outcome(task, event_loop, settings, monkeypatch):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "EVENT_LOOP": event_loop}
    monkeypatch.setattr(reporter, "_BEAT_SECONDS", 3600)
    run_id, gate = start(task)
    with running(worker()):
        until_shown(run_id, 3, 10, "booking")
        complete(run_id, gate)
        until(lambda: not Progress.objects.exists(), "the row is deleted")


def test_a_pause_keeps_the_progress_and_a_cancel_ends_the_wait():
    run_id, gate = start(worker_tasks.report_in_thread)
    with running(worker()):
        until_shown(run_id, 3, 10, "booking")
        policy.pause("acme")
        with pytest.raises(WaitTimeout):
            runs.wait(run_id, timeout=0)
        assert runs.status(run_id, tenant_id="acme").done == 3

        runs.cancel(run_id)
        gate.set()
        assert runs.wait(run_id, timeout=0).state == "cancelled"


@pytest.mark.slow
def test_no_progress_of_a_removed_tenant_is_left():
    run_id, gate = start(worker_tasks.report_in_thread)
    with running(worker()):
        until_shown(run_id, 3, 10, "booking")
        gate.set()
        assert runs.remove_tenant("acme").removed
        with pytest.raises(RunNotFound):
            runs.status(run_id, tenant_id="acme")
        until(lambda: not Progress.objects.exists(), "the row is deleted")


def test_the_threads_of_a_task_cannot_wait_while_its_attempt_lasts():
    ended, name = str(run_in("completed").run_id), str(uuid4())
    run_id = runs.enqueue(worker_tasks.wait_in_threads, args=[ended, name], tenant_id="acme", retry_limit=0)
    with running(worker()):
        assert runs.wait(run_id, timeout=LONGEST_WAIT_SECONDS).state == "completed"
        assert GATES[f"{name} refused in a job"].is_set()
        GATES[name].set()
        GATES.wait(f"{name} allowed afterwards")


def test_the_fifo_engine_shows_progress_too(settings):
    settings.TENANTFAIR = {"TENANT_MODE": "none", "ENGINE": "fifo"}
    Policy.objects.update(admission_mode="legacy")
    run_id, gate = start(tenant_id=None)
    with running(worker()):
        until_shown(run_id, 3, 10, "booking", tenant_id=runs.TENANTLESS)
        complete(run_id, gate)


@pytest.mark.slow
def test_progress_is_stored_on_the_database_of_its_run(east, django_db_blocker):
    run_id, gate = start(tenant_id="east")
    with django_db_blocker.unblock(), running(worker()):
        until_shown(run_id, 3, 10, "booking", tenant_id="east")
        assert not Progress.objects.exists()
        complete(run_id, gate)
    assert not Progress.objects.using(east).exists()


def test_a_child_that_never_stops_reporting_is_told_of_its_loss_and_killed(monkeypatch):
    # The worker then looks after the child only when a message comes.
    monkeypatch.setattr(attempt, "_CHECK_SECONDS", 3600)
    monkeypatch.setattr(attempt, "KILL_SECONDS", 0)
    monkeypatch.setattr(attempt.ProcessAttempt, "_wait_for_exit", lambda _: None)
    context, killed, (ours, child) = worker_context(), [], Pipe()
    monkeypatch.setattr(Launched, "kill", lambda launched: killed.append(launched.pid))
    held, process = hold(context, claimed_lease()), TaskProcess(SHARED, "busy", Launched(2**30, ours, None))
    held.monitor.lost.set()
    follower = attempt.ProcessAttempt(held, context, process)
    following = in_django_thread(lambda: follower.run(ProcessPool(None, None, 0), 0))

    with ours, child:
        child.recv()
        child.send(checked(1, 2, ""))
        until(child.poll, "the worker passes the loss on")
        assert (child.recv(), held.monitor.meter.latest) == (Request.LOSE, checked(1, 2, ""))
        child.send(checked(2, 2, ""))
        following.result(LONGEST_WAIT_SECONDS)
    assert killed == [2**30]


def test_one_statement_writes_only_what_has_changed():
    context = worker_context()
    writer = ProgressWriter(context.database, context.leases)
    hold(context, claimed_lease())
    assert count_statements(lambda: (writer.write(), writer.sweep())) == 0

    odd = "NULL \\ \"{%s},'\0\ud800"
    changed, ended, lost, *_ = [reporting(context, 2**63 - 1, None, odd) for _ in range(20)]
    assert [count_statements(writer.write) for _ in range(2)] == [1, 0]
    until_shown(changed.lease.run_id, *checked(2**63 - 1, None, odd)[:3])

    Progress.objects.update(done=0)
    changed.monitor.meter.latest = checked(1, 2, "")
    context.leases.drop(ended)
    context.leases.lose(lost)
    assert count_statements(writer.write) == 1
    assert sorted(Progress.objects.values_list("done", flat=True)) == [0] * 17 + [1]


def test_only_a_changed_report_counts_as_recent_progress():
    context = worker_context()
    writer = ProgressWriter(context.database, context.leases)
    changed, _ = (reporting(context, 1, 2, "") for _ in range(2))
    writer.write()
    first = Progress.objects.values_list("reported_at", flat=True).distinct().get()

    changed.monitor.meter.latest = checked(2, 2, "")
    writer.distrust()
    writer.write()

    assert list(Progress.objects.filter(reported_at__gt=first).values_list("done", flat=True)) == [2]


def test_a_report_that_a_crash_has_lost_is_written_again(monkeypatch):
    monkeypatch.setattr(reporter, "_BEAT_SECONDS", 0.1)
    run_id, gate = start()
    with running(mine := worker()):
        until_shown(run_id, 3, 10, "booking")
        Progress.objects.all().delete()
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                " WHERE datname = current_database() AND application_name = %s",
                [mine.config.worker_id],
            )
        until_shown(run_id, 3, 10, "booking")
        complete(run_id, gate)


def test_the_pauses_on_a_reports_way_add_up_to_less_than_two_seconds(monkeypatch):
    monkeypatch.undo()

    assert reporter._CHECK_SECONDS + _REPORT_SECONDS + _CHECK_SECONDS < 2


def test_a_worker_that_has_lost_a_run_does_not_overwrite_its_successor():
    old, new = worker_context(), worker_context()
    stale = reporting(old, 9, 10, "old")
    Run.objects.update(claim_token=(token := uuid4()))
    hold(new, stale.lease._replace(claim_token=token)).monitor.meter.latest = checked(1, 10, "new")
    for context in (new, old):
        ProgressWriter(context.database, context.leases).write()

    until_shown(stale.lease.run_id, 1, 10, "new")


def test_a_sweep_deletes_the_rows_of_ended_attempts_and_waits_for_no_lock():
    dead = worker_context()
    live, taken_over, deleted, locked = (reporting(dead, 1, 2, "").lease.run_id for _ in range(4))
    ProgressWriter(dead.database, dead.leases).write()
    Run.objects.filter(run_id__in=[taken_over, locked]).update(claim_token=uuid4())
    Run.objects.filter(run_id=deleted).delete()
    context = worker_context()
    own = reporting(context, 1, 2, "").lease.run_id
    writer = ProgressWriter(context.database, context.leases)

    with transaction.atomic():
        assert Run.objects.select_for_update()
        assert Progress.objects.filter(run_id=locked).select_for_update()
        in_django_thread(lambda: (writer.write(), writer.sweep())).result(LONGEST_WAIT_SECONDS)

    assert set(Progress.objects.values_list("run_id", flat=True)) == {live, locked, own}
    assert count_statements(writer.sweep) == 0


@pytest.mark.slow
def test_a_worker_that_reports_nothing_sweeps_only_after_a_dead_one():
    Progress.objects.create(claim_token=uuid4(), run_id=uuid4(), done=1)
    runs.enqueue(worker_tasks.thread_name, tenant_id="acme")
    assert count_statements(run_until_idle) == 0

    worker_status(seen_at=timezone.now() - timedelta(hours=2))
    with running(worker()):
        until(lambda: not Progress.objects.exists(), "the row is deleted")


@contextmanager
def locked():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("LOCK tenantfair_progress IN SHARE MODE")
        yield


@contextmanager
def denied():
    with connection.cursor() as cursor:
        cursor.execute("REVOKE INSERT ON tenantfair_progress FROM progress_worker")
        yield
        cursor.execute("GRANT INSERT ON tenantfair_progress TO progress_worker")


@contextmanager
def preceded_by(sql):
    send = progress.send_report

    def send_after(database, *args):
        with transaction.atomic():
            database.raw(sql)
            send(database, *args)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(progress, "send_report", send_after)
        yield


@pytest.fixture
def _role(monkeypatch):
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE progress_worker")
        cursor.execute("GRANT ALL ON ALL TABLES IN SCHEMA public TO progress_worker")
        monkeypatch.setitem(connection.settings_dict["OPTIONS"], "assume_role", "progress_worker")
        yield
        cursor.execute("DROP OWNED BY progress_worker; DROP ROLE progress_worker")


@pytest.mark.usefixtures("_role")
@pytest.mark.parametrize(
    ("fault", "event"),
    [
        (locked, "report_failed"),
        (denied, "report_not_granted"),
        (lambda: preceded_by("SET TRANSACTION READ ONLY"), "report_failed"),
        (lambda: preceded_by("RESET ROLE; SELECT pg_terminate_backend(pg_backend_pid())"), "report_failed"),
    ],
    ids=["locked", "denied", "read only", "disconnected"],
)
def test_a_write_that_fails_costs_no_run_and_is_repeated(fault, event, monkeypatch, caplog):
    monkeypatch.setattr(reporter, "_BEAT_SECONDS", 0.1)
    monkeypatch.setattr(reporter, "_DENIED_SECONDS", 0)
    caplog.set_level(logging.DEBUG, "tenantfair")
    short, long = start(worker_tasks.report, 1, "secret"), start(worker_tasks.report, 2, "secret")
    with ExitStack() as stack:
        with fault():
            stack.enter_context(running(mine := worker()))
            until(lambda: any(vars(each).get("event") == event for each in caplog.records), "a write fails")
            complete(*short)
            until(lambda: mine.is_healthy, "the worker is healthy")
        until_shown(long[0], 2, 10, "secret")
        complete(*long)

    assert "secret" not in caplog.text
    assert (event == "report_not_granted") == ("tenantfair_progress TO progress_worker" in caplog.text)


def test_a_run_that_is_cancelled_while_it_executes_keeps_its_progress():
    run_id, gate = start(worker_tasks.report_in_thread)
    with running(worker()):
        until_shown(run_id, 3, 10, "booking")
        runs.cancel(run_id)
        gate.set()
        until_shown(run_id, 3, 10, "booking")
