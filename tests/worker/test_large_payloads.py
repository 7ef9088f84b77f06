"""Only its own run waits while a large payload is read, encoded or stored."""

import threading
import time

import pytest
from django.db import OperationalError, connection

from tenantfair import runs
from tenantfair.claim import claim_due
from tenantfair.compat import task
from tenantfair.core import payloads
from tenantfair.db import deadlines
from tenantfair.execution import execute, large_payloads
from tenantfair.models import Run
from tenantfair.runs.attempts import finishing
from tenantfair.runs.outcomes import size_of
from tenantfair.worker import Worker
from tests.support.factories import policy_in_force
from tests.support.worker_parts import Gates, run_until_idle, running, until

pytestmark = pytest.mark.django_db(transaction=True)

SIZE = 400_000
LARGE = "x" * SIZE


@task
def repeat(text, times=1):
    return text * times


@task
async def repeat_on_loop(text, times=1):
    return text * times


@task(takes_context=True)
def save(context, how):
    if context.state is None:
        getattr(context, how)(state=LARGE, **({"delay": "1ms"} if how == "snooze" else {}))
    return len(context.state)


@pytest.fixture(autouse=True)
def _policy(settings):
    settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 100, "SHARE": "slots"}


@pytest.fixture
def encoders(monkeypatch):
    """The names of the threads that have encoded a large value."""
    names, encode = [], payloads.encode

    def note(value, **options):
        if value == LARGE:
            names.append(threading.current_thread().name)
        return encode(value, **options)

    monkeypatch.setattr(payloads, "encode", note)
    return names


@pytest.fixture
def slow_server(monkeypatch):
    """Holds the statements of large outcomes until `open` is set, and lists their tenants."""
    gates, settle = Gates(), runs.settle
    gates.tenants = []

    def held(outcomes, **options):
        if large := [each for each in outcomes if size_of(each) >= SIZE]:
            gates.tenants += [each.lease.tenant_id for each in large]
            gates.wait("open")
        return settle(outcomes, **options)

    monkeypatch.setattr(runs, "settle", held)
    return gates


def enqueue_large(tenant, count=1):
    return [runs.enqueue(repeat, args=["x", SIZE], tenant_id=tenant) for _ in range(count)]


def until_completed(*run_ids):
    done = Run.objects.filter(run_id__in=run_ids, status="completed")
    until(lambda: done.count() == len(run_ids), "the runs complete")


def bare_lease():
    policy_in_force(max_active=100)
    runs.enqueue(repeat, args=[LARGE], tenant_id="acme")
    [lease] = claim_due(1, leaves_large=True).leases
    return lease


@pytest.mark.parametrize(
    ("function", "event_loop", "thread"),
    [(repeat, False, "tenantfair-task-1"), (repeat_on_loop, True, "tenantfair-sync")],
)
def test_the_tasks_own_thread_reads_and_encodes_once(monkeypatch, encoders, function, event_loop, thread):
    readers, read = [], large_payloads.read_payloads
    monkeypatch.setattr(
        large_payloads,
        "read_payloads",
        lambda *given: readers.append(threading.current_thread().name) or read(*given),
    )
    run_id = runs.enqueue(function, args=[LARGE], tenant_id="acme")
    encoders.clear()

    run_until_idle(event_loop=event_loop)

    assert runs.get(run_id).result == LARGE
    assert (readers, encoders) == ([thread], [thread])


@pytest.mark.parametrize("how", ["checkpoint", "yield_", "snooze", "wait"])
def test_a_large_state_is_encoded_once(encoders, how):
    run_id = runs.enqueue(save, args=[how], tenant_id="acme")

    run_until_idle()

    assert runs.get(run_id).saved_state == LARGE
    assert encoders == ["tenantfair-task-1"]


def test_a_read_that_fails_uses_no_attempt():
    def fail(*_):
        raise OperationalError("canceling statement due to statement timeout")

    lease = bare_lease()
    with connection.execute_wrapper(fail):
        outcome = execute(lease)
    runs.finish([outcome])

    run = runs.get(lease.run_id)
    assert (run.claim_attempts, run.failures, run.started_at, run.claim_abandons) == (0, 0, None, 1)
    assert "statement timeout" in run.errors[0]["traceback"]


def test_a_run_that_is_cancelled_before_the_read_does_not_begin():
    lease = bare_lease()
    runs.cancel(lease.run_id)

    assert execute(lease) == runs.Released(lease, started=False)


def test_large_outcomes_hold_up_no_small_one_and_keep_their_tenant_from_the_reserve(slow_server):
    large = enqueue_large("big", 10)

    with running(worker := Worker(concurrency=4, reserve=2, interval=0.05)):
        until(lambda: slow_server.tenants, "a large outcome is being stored")
        for _ in range(3):
            until_completed(runs.enqueue(repeat, args=["x"], tenant_id="quiet"))
        held = Run.objects.filter(tenant_id="big", claim_token__isnull=False).count()
        busy = worker._runtimes[0].context.threads.running
        slow_server["open"].set()
        until_completed(*large)

    assert (held, busy) == (2, 2)


def test_tenants_take_turns_with_large_outcomes(slow_server):
    large = enqueue_large("big", 4)

    with running(worker := Worker(concurrency=8, interval=0.05)):
        until(lambda: slow_server.tenants, "a large outcome is being stored")
        queue = worker._runtimes[0].completer.large._queue
        until(lambda: len(queue) == 3, "the tenant's others wait")
        large += enqueue_large("other")
        until(lambda: len(queue) == 4, "another tenant's waits")
        slow_server["open"].set()
        until_completed(*large)

    assert slow_server.tenants == ["big", "other", "big", "big", "big"]


@pytest.mark.slow
def test_a_slow_statement_of_a_large_outcome_is_no_stall_and_no_dead_connection(monkeypatch, caplog):
    settle = runs.settle

    def slow(outcomes, **options):
        # The fault under test: it outlasts the deadline of any other statement.
        own.deadline_seconds, seconds = 60, own.deadline_seconds
        time.sleep(max(3 * seconds, 2 * deadlines.STALL_SECONDS))
        return settle(outcomes, **options)

    monkeypatch.setattr("tenantfair.worker.services.completer._BYTES_PER_DEADLINE", SIZE // 100)
    monkeypatch.setattr(runs, "settle", slow)
    with running(worker := Worker(interval=0.05)):
        until(lambda: worker._runtimes, "the worker has started")
        own = worker._runtimes[0].context.connections
        own.deadline_seconds = 0.7
        until_completed(*enqueue_large("big"))

    assert not [each for each in caplog.records if "completer" in each.getMessage()]
    assert "outcome_failed" not in [getattr(each, "event", "") for each in caplog.records]


def test_a_statement_stores_a_bounded_number_of_bytes():
    policy_in_force(max_active=100)
    enqueue_large("big", 7)
    outcomes, sizes = [execute(lease) for lease in claim_due(7).leases], []

    def note(run, sql, params, *rest):
        sizes.append(len(params["result"]))
        return run(sql, params, *rest)

    with connection.execute_wrapper(note):
        assert len(runs.finish(outcomes)) == 7

    assert [size // SIZE for size in sizes] == [2, 2, 2, 1]
    assert max(sizes) <= finishing.STATEMENT_BYTES


def test_the_members_of_a_batch_are_read_a_few_at_a_time_if_they_are_large(monkeypatch):
    monkeypatch.setattr("tenantfair.runs.reading.pages._PAGE_BYTES", 6000)
    members = [runs.NewRun(task=repeat, args=[LARGE, number], tenant_id="big") for number in range(5)]
    batch_id, pages = runs.enqueue_batch(members), []

    def note(run, sql, params, many, context):
        run(sql, params, many, context)
        if "saved_state" in sql:
            pages.append(context["cursor"].rowcount)

    with connection.execute_wrapper(note):
        assert [run.args[1] for run in runs.batch_runs(batch_id)] == [0, 1, 2, 3, 4]

    assert pages == [2, 2, 1]
