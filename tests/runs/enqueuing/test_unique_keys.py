"""At most one unfinished run of a tenant and task has a unique key."""

from __future__ import annotations

from datetime import timedelta
from functools import partial
from threading import Barrier
from uuid import UUID, uuid4

import pytest
from django.core.management import call_command
from django.db import OperationalError, connection, transaction
from django.utils import timezone

from tenantfair import runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import InvalidTask, signals, task
from tenantfair.db.sqlstates import sqlstate
from tenantfair.exceptions import InvalidRun, RunBusy, RunExists, UniqueKeyBusy, UniqueKeyTaken
from tenantfair.models import AuditEntry, Run
from tenantfair.runs import NewRun
from tenantfair.runs.enqueuing import unique_keys
from tenantfair.testing import drain
from tests.support.db.rows import result, sessions
from tests.support.db.threads import (
    LONGEST_WAIT_SECONDS,
    all_at_once,
    in_django_thread,
    until_someone_waits_for,
)
from tests.support.factories import snapshot
from tests.support.tasks import add

pytestmark = pytest.mark.django_db
concurrent = pytest.mark.django_db(transaction=True)


@task_options(unique_key=lambda number, note="": number)
@task
def invoice(number, note=""):
    return number


@task_options(retry_limit=0)
@task
def fails():
    raise ValueError("no")


def enqueue(key, task=add, tenant="acme", **options):
    return runs.enqueue(task, args=[1] if task is add else [], tenant_id=tenant, unique_key=key, **options)


def new(key, **options):
    return NewRun(**{"task": add, "args": [1], "tenant_id": "acme", "unique_key": key} | options)


def insert(session, key, task=add):
    """Write a run with `key` in another session."""
    return session.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, unique_key, wake_at)"
        " VALUES ('acme', %s, %s, now()) RETURNING run_id",
        [task.module_path, key],
    ).fetchone()[0]


@pytest.fixture
def other():
    with sessions() as connect:
        session, observer = connect(), connect()
        session.execute("BEGIN")
        yield session, partial(until_someone_waits_for, session, observer)


@pytest.mark.parametrize("tenant", ["acme", runs.TENANTLESS])
def test_a_taken_key_returns_its_run_and_writes_nothing(tenant, django_capture_on_commit_callbacks):
    first = enqueue("k", tenant=tenant)
    before = list(Run.objects.values())

    with django_capture_on_commit_callbacks() as wakeups:
        assert enqueue("k", tenant=tenant, priority=5, run_id=uuid4()) == first

    assert (list(Run.objects.values()), wakeups) == (before, [])
    assert runs.get(first).unique_key == "k"


def test_a_key_belongs_to_one_tenant_and_task():
    ids = [
        enqueue("k"),
        enqueue("K"),
        enqueue("k", tenant="b"),
        enqueue("k", fails),
        enqueue(None),
        enqueue(None),
    ]
    assert len(set(ids)) == 6


@pytest.mark.parametrize(
    ("changes", "is_free"),
    [
        ({"wake_at": None, "claim_token": uuid4(), "claimed_at": timezone.now()}, False),
        ({"wake_at": None, "status": "waiting"}, False),
        ({"wake_at": None, "poisoned_at": timezone.now(), "poison_reason": "max_attempts"}, False),
        *(
            ({"wake_at": None, "status": status, "finished_at": timezone.now()}, True)
            for status in ("completed", "failed", "cancelled")
        ),
    ],
)
def test_a_key_is_free_once_its_run_has_finished(changes, is_free):
    first = enqueue("k")
    Run.objects.update(**changes)
    assert (enqueue("k") != first) == is_free


@pytest.mark.parametrize("key", [42, UUID(int=7), 'a "b", {c}\\', "NULL", "%s", "ü" * 127])
def test_a_key_is_stored_as_its_text(key):
    assert runs.get(enqueue(key)).unique_key == str(key)
    assert enqueue(str(key)) == enqueue(key)


@pytest.mark.parametrize(
    "key", ["", "a" * 256, "a\0", "\ud800", True, 1.5, b"a", ("a",), pytest.param(10**5000, id="huge")]
)
def test_a_bad_key_is_refused(key):
    with pytest.raises(InvalidRun, match="unique_key"):
        runs.enqueue_many([new("good"), new(key)])
    assert not Run.objects.exists()


def test_a_taken_run_id_leaves_the_transaction_usable():
    taken = enqueue(None)
    with pytest.raises(RunExists):
        runs.enqueue_many([new("a"), new("b", run_id=taken)])
    with pytest.raises(RunExists):
        enqueue("c", run_id=taken)
    assert Run.objects.count() == 1


def test_a_batch_keeps_its_order_and_the_first_run_of_each_key(monkeypatch):
    monkeypatch.setattr(unique_keys, "_STATEMENT_ROWS", 2)
    old = enqueue("old")

    ids = runs.enqueue_many([new("z"), new(None), new("old"), new("z", args=[2]), new("a"), new(None)])

    assert (ids[2], ids[3]) == (old, ids[0])
    assert [outcome.lease.run_id for outcome in drain()] == [old, ids[0], ids[1], ids[4], ids[5]]
    assert runs.get(ids[0]).args == [1]


def test_a_keyed_run_is_stored_like_any_other():
    options = {
        "args": ['a"\\\n', {"b": None}],
        "run_after": timedelta(days=2),
        "priority": 3,
        "retry_limit": 9,
    }
    at = timezone.now() + timedelta(hours=1)
    plain = runs.get(runs.enqueue_many([new(None, **options)])[0])
    keyed, timed = map(runs.get, runs.enqueue_many([new("k", **options), new("t", run_after=at)]))

    for name in ("args", "kwargs", "priority", "retry_limit", "queue_name", "backend", "state", "tenant_id"):
        assert getattr(keyed, name) == getattr(plain, name)
    assert (keyed.wake_at - keyed.enqueued_at, timed.wake_at) == (timedelta(days=2), at)


def test_the_tasks_function_gives_the_key_however_it_is_enqueued():
    sent = []

    def receiver(task_result, **_):
        sent.append(task_result.id)

    signals.task_enqueued.connect(receiver)
    try:
        first = for_tenant(invoice, "acme").enqueue(42, "first")
        second = for_tenant(invoice.using(priority=1), "acme").enqueue(number=42)
    finally:
        signals.task_enqueued.disconnect(receiver)

    assert (second.id, second.args, sent) == (first.id, [42, "first"], [first.id])
    assert str(runs.enqueue(invoice, args=(42,), tenant_id="acme")) == first.id
    assert runs.enqueue_many([new(None, task=invoice, args=[42])]) == [UUID(first.id)]
    assert runs.get(runs.enqueue(invoice, args=[42], tenant_id="acme", unique_key="own")).unique_key == "own"
    assert runs.get(for_tenant(invoice, "acme").enqueue(None).id).unique_key is None


@pytest.mark.parametrize("function", [lambda number: [number], lambda: "k"])
def test_a_key_function_that_cannot_work_is_refused_at_enqueue(function):
    with pytest.raises(InvalidTask, match="unique_key"):
        for_tenant(task_options(unique_key=function)(invoice), "acme").enqueue(1)
    assert not Run.objects.exists()


def test_a_failed_run_is_retried_only_while_its_key_is_free():
    failed = enqueue("secret", fails)
    drain()
    holder = enqueue("secret", fails)
    before = snapshot(failed)

    with pytest.raises(UniqueKeyTaken) as raised:
        runs.retry(failed)

    assert (raised.value.run_id, raised.value.taken_by, snapshot(failed)) == (failed, holder, before)
    runs.cancel(holder)
    assert runs.retry(failed).state == "queued"
    assert enqueue("secret", fails) == failed


def test_the_admin_reports_a_taken_key_and_retries_the_other_runs(admin_client):
    failed = [enqueue("taken", fails), enqueue("free", fails)]
    drain()
    enqueue("taken", fails)
    chosen = list(Run.objects.filter(run_id__in=failed).values_list("pk", flat=True))

    page = admin_client.post(
        "/admin/tenantfair/run/",
        {"action": "retry_runs", "_selected_action": chosen, "post": "yes"},
        follow=True,
    )

    assert "1 run was left alone: an unfinished run has its unique key." in page.text
    assert [runs.get(run_id).state for run_id in failed] == ["failed", "queued"]
    assert "field-unique_key" in admin_client.get(f"/admin/tenantfair/run/{chosen[0]}/change/").text


def test_a_run_that_finishes_between_the_insert_and_the_lookup_frees_its_key(monkeypatch):
    first, find_runs = enqueue("k"), unique_keys.find_runs

    def finish_first(alias, keys):
        runs.cancel(first)
        return find_runs(alias, keys)

    monkeypatch.setattr(unique_keys, "find_runs", finish_first)

    assert runs.get(enqueue("k")).state == "queued"


@pytest.mark.slow
@concurrent
def test_64_concurrent_enqueues_of_one_key_give_one_run():
    def in_transaction():
        with transaction.atomic():
            run_id = enqueue("k")
            assert Run.objects.count() == 1
        return run_id

    ids = all_at_once([partial(enqueue, "k"), in_transaction] * 32)

    assert ids == [Run.objects.get().run_id] * 64


@concurrent
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_only_an_enqueue_of_the_same_key_waits_for_an_open_transaction(other, end):
    session, until_it_is_waited_for = other
    theirs = insert(session, "k")
    enqueue("another"), enqueue(None), enqueue("k", tenant="globex")

    waiting = in_django_thread(partial(enqueue, "k"))
    until_it_is_waited_for()
    session.execute(end)

    assert (result(waiting) == theirs) == (end == "COMMIT")
    assert Run.objects.get(unique_key="k", tenant_id="acme").run_id == result(waiting)


@concurrent
def test_a_lock_timeout_leaves_the_transaction_usable(other):
    insert(other[0], "k")
    with transaction.atomic():
        connection.cursor().execute("SET LOCAL lock_timeout = '10ms'")
        with pytest.raises(OperationalError, match="lock timeout"):
            enqueue("k")
        enqueue("another")
    assert Run.objects.count() == 1


@concurrent
def test_a_free_key_takes_one_statement_and_a_taken_one_three(django_assert_num_queries):
    with django_assert_num_queries(1):
        first = enqueue("k")
    with django_assert_num_queries(3):
        assert enqueue("k") == first


@concurrent
def test_a_wait_for_a_key_ends_outside_a_transaction_too(other, settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "UNIQUE_KEY_TIMEOUT": 0.01}
    insert(other[0], "k")
    with pytest.raises(UniqueKeyBusy):
        result(in_django_thread(partial(enqueue, "k")))


def test_the_callers_lock_timeout_is_back_after_a_taken_key():
    before = lock_timeout()
    assert (enqueue("k") == enqueue("k"), lock_timeout()) == (True, before)


def lock_timeout():
    with connection.cursor() as cursor:
        cursor.execute("SHOW lock_timeout")
        return cursor.fetchone()[0]


@concurrent
@pytest.mark.parametrize(("own", "setting"), [("0", 0.01), ("1h", 0.01), ("10ms", 3600)])
def test_a_wait_for_a_key_ends_at_the_shorter_timeout(other, settings, own, setting):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "UNIQUE_KEY_TIMEOUT": setting}
    insert(other[0], "secret")
    with transaction.atomic():
        connection.cursor().execute(f"SET LOCAL lock_timeout = '{own}'; SET LOCAL statement_timeout = '30s'")
        with pytest.raises(UniqueKeyBusy) as raised:
            runs.enqueue_many([new("free"), new("secret")])
        assert lock_timeout() == own
        another = enqueue("another")
        assert lock_timeout() == own

    assert Run.objects.get().run_id == another
    assert sqlstate(raised.value) == "55P03"
    assert "secret" not in f"{raised.value} {raised.value.__cause__}"


@pytest.mark.slow
@pytest.mark.parametrize(("second", "timeout"), [("acme", 3600), ("east", 0.05)])
def test_keys_in_opposite_orders_end_in_an_error_that_both_transactions_survive(
    east,
    settings,
    django_db_blocker,
    second,
    timeout,
):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "UNIQUE_KEY_TIMEOUT": timeout}
    both_have_one = Barrier(2, timeout=30)

    def take(mine, theirs):
        with transaction.atomic(), transaction.atomic(using=east):
            enqueue(mine[0], tenant=mine[1])
            both_have_one.wait()
            try:
                enqueue(theirs[0], tenant=theirs[1])
            except UniqueKeyBusy:
                return "busy"
            return "absorbed"

    a, b = ("a", "acme"), ("b", second)
    with django_db_blocker.unblock():
        ends = all_at_once([partial(take, a, b), partial(take, b, a)])

    assert "busy" in ends
    assert set(ends) <= {"busy", "absorbed"}
    assert Run.objects.count() + Run.objects.using(east).count() == 2


@concurrent
def test_a_retry_does_not_wait_for_the_transaction_that_took_its_key(other):
    failed = enqueue("k", fails)
    drain()
    insert(other[0], "k", fails)
    with transaction.atomic(), pytest.raises(RunBusy):
        runs.retry(failed)


@pytest.mark.slow
@concurrent
def test_a_batch_outlives_a_deadlock_with_keys_in_another_order(other):
    session, until_it_is_waited_for = other
    session.execute("SET LOCAL deadlock_timeout = '1min'")
    first = insert(session, "a")

    def batch():
        with transaction.atomic():
            return runs.enqueue_many([new("b"), new("a")])

    waiting = in_django_thread(batch)
    until_it_is_waited_for()
    second = insert(session, "b")
    session.execute("COMMIT")

    assert result(waiting) == [second, first]


@task(unique_key=lambda feed, following: feed)
def fetch(feed, following):
    if following:
        fetch.enqueue(following, None)


@task(unique_key=lambda page, **_: "feed")
def fetch_page(page, *, last):
    fetch_page.enqueue(min(page + 1, last), last=last)


def test_a_task_that_enqueues_itself_with_other_arguments_is_followed_but_not_by_the_same_call():
    fetch_page.using(tenant="acme").enqueue(1, last=3)

    assert [each.lease.args[0] for each in drain()] == [1, 2, 3]


@task(unique_key=lambda wait: "feed")
def poll(wait):
    poll.using(run_after=timezone.now() + timedelta(seconds=wait) if isinstance(wait, int) else wait).enqueue(
        wait
    )


@pytest.mark.parametrize(("wait", "follows"), [("1h", True), (3600, True), ("0s", False), (-1, False)])
def test_the_same_call_follows_only_with_a_delay(wait, follows):
    poll.using(tenant="acme").enqueue(wait)

    assert len(drain()) == 1
    assert Run.objects.filter(wake_at__gt=timezone.now() + timedelta(minutes=50)).count() == follows


def test_a_scheduled_run_is_moved_by_cancelling_its_key():
    def schedule(key, when):
        return runs.enqueue(fetch, args=[key, None], tenant_id="acme", run_after=when)

    schedule("secret", "1h"), schedule("dropped", "1h")
    kept = schedule("kept", "1h")
    with transaction.atomic():
        runs.cancel_many(tenant_id="acme", task=fetch, unique_key="secret")
        moved = schedule("secret", "3h")
    call_command("tenantfair_cancel", "--unique-key=dropped", "--noinput")

    assert [[each.lease.run_id for each in drain(now=now)] for now in ("2h", "4h")] == [[kept], [moved]]
    assert "secret" not in str(list(AuditEntry.objects.values()))


def replace(version, **filters):
    runs.cancel_many(**{"tenant_id": "acme", "task": invoice, "unique_key": 7} | filters)
    return runs.enqueue(invoice, args=[7, version], tenant_id="acme", run_after="1h")


def unfinished_notes():
    return [args[1] for args in Run.objects.filter(finished_at=None).values_list("args", flat=True)]


@concurrent
@pytest.mark.parametrize("has_run", [False, True])
@pytest.mark.parametrize(
    "filters", [{}, {"task": None}, {"tenant_id": runs.ALL_TENANTS}], ids=["task", "any task", "any tenant"]
)
def test_of_two_overlapping_replacements_the_later_one_remains(has_run, filters):
    if has_run:
        replace("old")

    with sessions() as connect, transaction.atomic():
        replace("earlier")
        later = in_django_thread(transaction.atomic(partial(replace, "later", **filters)))
        until_someone_waits_for(connection.connection, connect())

    assert runs.get(later.result(LONGEST_WAIT_SECONDS)).state == "scheduled"
    assert [each.lease.args[1] for each in drain(now="2h")] == ["later"]


@concurrent
@pytest.mark.parametrize("is_committed", [True, False])
def test_a_cancel_that_waits_for_a_replacement_cancels_the_run_that_remains(is_committed):
    replace("old")

    with sessions() as connect, transaction.atomic():
        replace("new")
        cancel = in_django_thread(partial(runs.cancel_many, tenant_id="acme", task=invoice, unique_key=7))
        until_someone_waits_for(connection.connection, connect())
        transaction.set_rollback(not is_committed)

    assert cancel.result(LONGEST_WAIT_SECONDS) == runs.BulkResult(matched=1, changed=1)
    assert unfinished_notes() == []


@concurrent
def test_so_does_one_that_has_chosen_the_old_run_just_before_the_commit():
    def replace_once(result):
        if not replaced:
            replaced.append(in_django_thread(partial(replace, "new")).result(LONGEST_WAIT_SECONDS))

    replace("old")
    replaced = []

    assert runs.cancel_many(tenant_id="acme", unique_key=7, progress=replace_once).changed == 1
    assert (runs.get(*replaced).state, unfinished_notes()) == ("cancelled", [])


@concurrent
def test_a_cancel_by_key_reports_a_run_that_stays_locked(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"UNIQUE_KEY_TIMEOUT": 0.1}
    replace("old")

    with transaction.atomic():
        replace("new")
        cancel = in_django_thread(partial(runs.cancel_many, tenant_id="acme", unique_key=7))
        assert cancel.result(LONGEST_WAIT_SECONDS) == runs.BulkResult(matched=1, locked=1)


@concurrent
@pytest.mark.parametrize("end", ["commit", "rollback", "savepoint", "other filter"])
def test_only_a_cancel_that_is_in_force_and_matches_is_repeated(end):
    def cancel():
        with transaction.atomic():
            runs.cancel_many(tenant_id="acme", unique_key=7, queue="mail" if end == "other filter" else None)
            transaction.set_rollback(end in {"rollback", "savepoint"})

    if end in {"commit", "rollback"}:
        cancel()
    with transaction.atomic():
        if end not in {"commit", "rollback"}:
            cancel()
        in_django_thread(partial(replace, "first")).result(LONGEST_WAIT_SECONDS)
        invoice.using(tenant="acme").enqueue(7, "duplicate")

    assert unfinished_notes() == ["first"]


def test_a_duplicate_of_the_transactions_own_replacement_is_dropped():
    with transaction.atomic():
        replace("first")
        invoice.using(tenant="acme").enqueue(7, "duplicate")

    assert unfinished_notes() == ["first"]


@pytest.mark.slow
def test_a_thousand_cancels_by_key_in_one_transaction_hold_few_locks():
    runs.enqueue_many([new(key) for key in range(0, 1_000, 10)])

    with transaction.atomic(), connection.cursor() as cursor:
        assert sum(runs.cancel_many(tenant_id="acme", unique_key=key).changed for key in range(1_000)) == 100
        cursor.execute("SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()")
        assert cursor.fetchone()[0] < 200
