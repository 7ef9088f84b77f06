"""The status of a run or a batch, and waiting for its end."""

import asyncio
import pickle
import threading
from datetime import timedelta
from types import SimpleNamespace
from uuid import uuid4

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection, connections, transaction
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from tenantfair import policy, runs, testing
from tenantfair.claim import claim_due
from tenantfair.compat import task
from tenantfair.exceptions import InvalidRun, InvalidTenant, RunNotFound, WaitRefused, WaitTimeout
from tenantfair.models import Batch, Progress, Run
from tenantfair.runs import Status, watching
from tests.runs.successors.test_follow_ups import ERROR
from tests.support.db.many_databases import down
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.factories import claim, policy_in_force, run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db
committed = pytest.mark.django_db(transaction=True)
ENDED = ("completed", "failed", "cancelled", "poisoned")


@task
def nothing():
    pass


@task
def wait_for(run_id):
    runs.wait(run_id, timeout=0)


@task
async def await_for(run_id):
    await runs.await_(run_id, timeout=0)


def enqueue(tenant_id="acme", **options):
    return runs.enqueue(nothing, tenant_id=tenant_id, **options)


def elsewhere(work):
    return in_django_thread(work).result(LONGEST_WAIT_SECONDS)


@pytest.fixture
def clock(monkeypatch):
    """A clock that only the pauses of a wait advance. Each pause first calls the next of `steps`."""
    clock = SimpleNamespace(pauses=[], steps=[])

    def sleep(seconds):
        clock.pauses.append(seconds)
        if clock.steps:
            clock.steps.pop(0)()

    monkeypatch.setattr(watching, "time", SimpleNamespace(monotonic=lambda: sum(clock.pauses), sleep=sleep))
    return clock


@pytest.mark.parametrize("state", ["queued", "ready", "claimed", "scheduled", "waiting", *ENDED])
def test_a_status_is_one_query_that_reads_no_payload(state):
    run = run_in(state, tenant_id="7")
    with CaptureQueriesContext(connection) as queries:
        status = runs.status(str(run.run_id), tenant_id=7)

    assert status == Status(id=run.run_id, state=state, done=0, total=None, message="")
    assert status.has_ended == (state in ENDED)
    (query,) = queries
    assert not any(f'"{name}"' in query["sql"] for name in ("args", "kwargs", "result", "errors"))


def test_only_its_tenant_finds_a_run_or_a_batch():
    for owner, scope_key, stranger in [("acme", "acme", runs.TENANTLESS), (runs.TENANTLESS, "", "acme")]:
        run = run_in("queued", tenant_id=scope_key or None)
        for wanted in (run.run_id, Batch.objects.create(scope_key=scope_key, unfinished=1).pk):
            assert runs.status(wanted, tenant_id=owner).id == wanted
            for other in (stranger, "globex"):
                with pytest.raises(RunNotFound):
                    runs.status(wanted, tenant_id=other)


def test_bad_arguments_are_refused():
    run_id = enqueue()
    for tenant_id in (None, "", 1.5):
        with pytest.raises(InvalidTenant):
            runs.status(run_id, tenant_id=tenant_id)
    with pytest.raises(InvalidRun):
        runs.status("7", tenant_id="acme")
    for timeout in (None, -1, float("nan"), float("inf"), "soon", True):
        with pytest.raises(InvalidRun):
            runs.wait(run_id, timeout=timeout)
    with pytest.raises(RunNotFound):
        runs.wait(uuid4(), timeout=60)


@committed
def test_a_batch_shows_its_finished_members_and_ends_with_its_last_stage(clock):
    new = runs.NewRun(task=nothing, tenant_id="acme")
    batch_id = runs.enqueue_batch([new] * 3, then=[new], allow_failures=True)
    runs.cancel(Run.objects.first().run_id)
    assert runs.status(batch_id, tenant_id="acme") == Status(id=batch_id, state="open", done=1, total=3)

    clock.steps = [testing.drain]
    assert runs.wait(batch_id, timeout=60) == Status(id=batch_id, state="completed", done=4, total=4)


def test_a_batch_that_is_being_moved_is_read_from_its_newer_copy(east):
    batch = Batch.objects.create(scope_key="acme", unfinished=2, moving_to=east)
    assert runs.status(batch.pk, tenant_id="acme").total == 2
    with pytest.raises(RunNotFound):
        runs.status(batch.pk, tenant_id="globex")

    Batch.objects.using(east).create(pk=batch.pk, scope_key="acme", unfinished=1, completed=1)
    assert runs.status(batch.pk, tenant_id="acme").done == 1


@pytest.mark.parametrize(
    "end",
    [
        lambda lease: runs.finish([runs.Completed(lease, None)]),
        lambda lease: runs.finish([runs.Retry(lease, {"exception_class_path": "E", "traceback": ""})]),
        lambda lease: runs.finish([runs.Snoozed(lease, delay=timedelta(0))]) and claim(),
        lambda lease: runs.cancel(lease.run_id),
        lambda lease: Run.objects.update(claimed_at=timezone.now() - timedelta(days=1)) and claim().leases[0],
    ],
    ids=["outcome", "retry", "snooze", "cancel", "takeover"],
)
def test_progress_shows_only_while_its_token_is_the_runs(end):
    policy_in_force()
    run_id = enqueue()
    (lease,) = claim().leases
    Progress.objects.create(claim_token=lease.claim_token, run_id=run_id, done=3, total=10, message="secret")
    status = runs.status(run_id, tenant_id="acme")
    assert status == Status(id=run_id, state="claimed", done=3, total=10, message="secret")
    assert "secret" not in repr(status)

    end(lease)

    status = runs.status(run_id, tenant_id="acme")
    assert (status.done, status.total, status.message) == (0, None, "")


@pytest.mark.parametrize("state", ENDED)
def test_a_run_that_has_ended_is_returned_at_once_in_any_transaction(state):
    assert runs.wait(run_in(state).run_id, timeout=0).state == state


@committed
def test_a_wait_backs_off_and_ends_at_its_timeout(clock):
    run_id = enqueue()
    with pytest.raises(TimeoutError) as raised:
        runs.wait(run_id, timeout=timedelta(seconds=10))

    assert clock.pauses[0] <= 0.01
    assert 0.18 < max(clock.pauses) <= 0.25
    assert sum(clock.pauses) == pytest.approx(10)
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (type(copy), copy.run_id, copy.state) == (WaitTimeout, run_id, "queued")
    assert runs.get(run_id).state == "queued"


@committed
def test_a_wait_sees_an_end_that_comes_during_its_last_pause(clock):
    clock.steps = [testing.drain]
    assert runs.wait(enqueue(), timeout=0.001).state == "completed"


@committed
def test_a_run_that_is_pruned_between_two_polls_is_not_found(clock):
    clock.steps = [lambda: testing.drain() and runs.prune(older_than=timedelta(0))]
    with pytest.raises(RunNotFound):
        runs.wait(enqueue(), timeout=60)


@committed
@pytest.mark.parametrize(
    "write",
    [
        lambda old: enqueue(),
        lambda old: transaction.atomic()(enqueue)(),
        lambda old: enqueue(unique_key="k"),
        lambda old: runs.signal(old, 1).run_id,
        lambda old: Run.objects.select_for_update().get().run_id,
        lambda old: runs.enqueue_batch([runs.NewRun(task=nothing, tenant_id="acme")]),
        lambda old: (policy.pause("acme"), old)[1],
    ],
    ids=["enqueue", "savepoint", "absorbed", "signal", "lock", "batch", "limit"],
)
@pytest.mark.parametrize("wait", [runs.wait, async_to_sync(runs.await_)])
def test_a_transaction_that_holds_the_run_up_cannot_wait(wait, write):
    policy_in_force()
    old = enqueue(unique_key="k")
    with transaction.atomic():
        with pytest.raises(WaitRefused, match="after the commit"):
            wait(write(old), timeout=0)
        assert runs.get(old).state == "queued"
        transaction.set_rollback(True)


@committed
def test_another_transaction_can_wait_unless_it_keeps_its_snapshot(clock, django_user_model):
    run_id = enqueue()
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        with pytest.raises(WaitRefused, match="READ COMMITTED"):
            runs.wait(run_id, timeout=60)

    clock.steps = [lambda: elsewhere(testing.drain)]
    with transaction.atomic():
        django_user_model.objects.create(username="unrelated")
        with transaction.atomic():
            enqueue()
            transaction.set_rollback(True)
        assert runs.wait(run_id, timeout=60).state == "completed"


@pytest.mark.parametrize("waiting", [wait_for, await_for])
def test_a_task_cannot_wait(waiting):
    ended = run_in("completed").run_id
    run_id = runs.enqueue(waiting, args=[str(ended)], tenant_id="acme", retry_limit=0)
    testing.drain()

    assert runs.get(run_id).errors[0]["exception_class_path"] == "tenantfair.exceptions.WaitRefused"
    assert runs.wait(ended, timeout=0).has_ended


@committed
@pytest.mark.parametrize("was_open", [False, True])
def test_a_coroutine_polls_off_its_loop_and_leaves_the_connection_as_it_was(was_open, monkeypatch):
    run_id, sessions, read = enqueue(), [], watching._read
    polled = threading.Event()
    if not was_open:
        connection.close()
    before = connection.connection
    monkeypatch.setattr(watching, "_read", lambda *args: (read(*args), polled.set())[0])

    async def main():
        waiting = asyncio.ensure_future(runs.await_(run_id, timeout=LONGEST_WAIT_SECONDS))
        await asyncio.to_thread(polled.wait, LONGEST_WAIT_SECONDS)
        await sync_to_async(lambda: sessions.append(connections["default"].connection))()
        await asyncio.to_thread(elsewhere, testing.drain)
        return await waiting

    assert async_to_sync(main)().state == "completed"
    assert sessions == [before]


@committed
def test_a_coroutine_times_out():
    with pytest.raises(WaitTimeout):
        async_to_sync(runs.await_)(enqueue(), timeout=0.02)


def test_a_wait_follows_a_move_and_asks_one_database_in_between(east, clock):
    run_id = enqueue()
    source = Run.objects.filter(run_id=run_id)

    def arrive():
        assert not queries
        source.update(moving_to=east)
        enqueue(using=east)
        Run.objects.using(east).update(run_id=run_id)

    clock.steps = [lambda: None, arrive, lambda: testing.drain(using=east)]
    with CaptureQueriesContext(connections[east]) as queries:
        assert runs.wait(run_id, timeout=60).state == "completed"
    assert runs.status(run_id, tenant_id="acme").state == "completed"
    assert source.get().finished_at is None


def test_a_database_that_is_down_hides_nothing_on_another(east):
    batch = Batch.objects.using(east).create(scope_key="east", unfinished=1)
    run_id = enqueue("east")
    with down("default"):
        assert runs.status(batch.pk, tenant_id="east").state == "open"
        assert runs.status(run_id, tenant_id="east").state == "queued"


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (lambda lease: runs.Retry(lease, ERROR, timedelta(hours=1)), ("scheduled", "retry")),
        (lambda lease: runs.Retry(lease, ERROR, timedelta(0)), ("queued", None)),
        (lambda lease: runs.Snoozed(lease, delay=timedelta(hours=1)), ("scheduled", "time")),
        (lambda lease: runs.Waiting(lease, delay=timedelta(hours=1)), ("scheduled", "signal")),
        (runs.Waiting, ("waiting", "signal")),
    ],
)
def test_a_status_says_what_a_run_waits_for(outcome, expected):
    def standing(run_id):
        status = runs.status(run_id, tenant_id="acme")
        return status.state, status.waits_for

    policy.synchronize()
    first, second = (runs.enqueue(echo, tenant_id="acme", serial_key="k") for _ in range(2))
    (lease,) = claim_due(2, allow_in_transaction=True).leases
    assert standing(first) == ("claimed", None)
    runs.finish([outcome(lease)])
    assert (standing(first), standing(second)) == (expected, ("waiting", "key"))
