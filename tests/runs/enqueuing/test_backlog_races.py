"""A quota counts the runs of open transactions, waits for none of them, and refuses no call that fits."""

import uuid
from contextlib import nullcontext, suppress
from functools import partial

import pytest
from django.db import connection, transaction

from tenantfair import runs
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull
from tenantfair.models import Run
from tests.runs.enqueuing.test_backlog import WAYS, debounced, default_quota, many, room
from tests.support.db.rows import sessions
from tests.support.db.threads import (
    LONGEST_WAIT_SECONDS,
    all_at_once,
    in_django_thread,
    until_someone_waits_for,
)
from tests.support.factories import policy_in_force
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

WAYS = WAYS | {
    "many keyed": lambda tenant: runs.enqueue_many(many(2, tenant, unique_key=uuid.uuid4())),
    "debounced": lambda tenant: runs.enqueue(debounced, args=[str(uuid.uuid4())], tenant_id=tenant),
    "batch": lambda tenant: runs.enqueue_batch(many(1, tenant)),
}
every_way = pytest.mark.parametrize("enqueue", WAYS.values(), ids=WAYS)


@pytest.fixture(autouse=True)
def _policy(transactional_db):
    policy_in_force()


def elsewhere(work):
    return in_django_thread(work).result(LONGEST_WAIT_SECONDS)


def fits(number):
    with suppress(BacklogFull), transaction.atomic():
        runs.enqueue_many(many(number))
        transaction.set_rollback(True)
        return True
    return False


def advisory_locks():
    with connection.cursor() as cursor:
        cursor.execute("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()")
        return cursor.fetchone()[0]


@every_way
@pytest.mark.parametrize("is_atomic", [False, True])
def test_ten_simultaneous_requests_enqueue_exactly_the_quota(settings, enqueue, is_atomic):
    default_quota(settings, 3)
    request = partial(transaction.atomic(enqueue) if is_atomic else enqueue, "acme")

    outcomes = all_at_once([request] * 10)

    assert (Run.objects.count(), sum(isinstance(each, BacklogFull) for each in outcomes)) == (3, 7)


@every_way
def test_an_open_transaction_holds_room_until_it_rolls_back(settings, enqueue):
    default_quota(settings, 2)

    with transaction.atomic():
        enqueue("acme")
        with transaction.atomic():
            enqueue("acme")
            with pytest.raises(BacklogFull):
                elsewhere(partial(enqueue, "acme"))
            assert elsewhere(partial(room, "globex")) == 2
            transaction.set_rollback(True)
        assert elsewhere(room) == 1
        transaction.set_rollback(True)

    assert (elsewhere(room), advisory_locks()) == (2, 0)


def test_an_import_that_began_far_from_the_quota_is_seen(settings):
    default_quota(settings, 1_000)

    with transaction.atomic():
        runs.enqueue(echo, tenant_id="acme")
        runs.enqueue_many(many(998))
        assert elsewhere(room) == 1


@pytest.mark.parametrize(("enqueued", "seen"), [(15, 15), (79, 64), (80, 80)])
def test_a_long_loop_is_rounded_down_by_less_than_a_fifth(settings, enqueued, seen):
    default_quota(settings, 100)

    with transaction.atomic():
        for _ in range(enqueued):
            runs.enqueue(echo, tenant_id="acme")
        assert [elsewhere(partial(fits, 100 - seen + more)) for more in (0, 1)] == [True, False]


def test_a_transaction_for_many_tenants_takes_few_locks(settings):
    default_quota(settings, 3)

    with transaction.atomic():
        runs.enqueue_many([runs.NewRun(task=echo, tenant_id=number) for number in range(500)])
        assert advisory_locks() == 64


def test_a_duplicate_and_a_replacement_hold_no_room(settings):
    default_quota(settings, 3)
    for key in (1, 2):
        runs.enqueue(echo, tenant_id="acme", unique_key=key)

    with transaction.atomic():
        runs.enqueue(echo, tenant_id="acme", unique_key=1)
        runs.enqueue_many(many(2, unique_key=1))
        runs.cancel_many(tenant_id="acme", unique_key=2)
        runs.enqueue(echo, tenant_id="acme", unique_key=2)
        assert elsewhere(room) == 1


def test_a_double_click_on_the_last_room_gets_the_same_run(settings):
    default_quota(settings, 1)
    click = partial(runs.enqueue, echo, tenant_id="acme", unique_key=1)

    with sessions() as connect, transaction.atomic():
        first, second = click(), in_django_thread(click)
        until_someone_waits_for(connection.connection, connect())

    assert second.result(LONGEST_WAIT_SECONDS) == first


@pytest.mark.parametrize("quota", [1, 2])
def test_overlapping_debounced_enqueues_of_one_key_each_need_room_until_they_are_merged(settings, quota):
    default_quota(settings, quota)
    save = partial(runs.enqueue, debounced, args=[1], tenant_id="acme")

    with transaction.atomic():
        save()
        save()
        with pytest.raises(BacklogFull) if quota == 1 else nullcontext():
            elsewhere(save)
    save()

    assert (Run.objects.filter(finished_at=None).count(), room()) == (1, quota - 1)


def large_quota():
    """Return a quota under which marks of four runs are too small to matter until half of it is used."""
    return 8 * int(Database("default").raw("SHOW max_connections")[0][0])


def reads_the_lock_table(enqueue):
    """Return whether an enqueue queries `pg_locks`, whose own lock then lasts until the rollback."""
    query = "SELECT FROM pg_locks WHERE relation = 'pg_locks'::regclass AND pid = %s"
    with sessions() as connect, transaction.atomic():
        enqueue("acme")
        enqueue("acme")
        found = connect().execute(query, [connection.connection.info.backend_pid]).fetchall()
        transaction.set_rollback(True)
    return bool(found)


@every_way
@pytest.mark.parametrize("is_small", [True, False])
def test_the_lock_table_is_read_only_beside_a_mark_for_the_same_tenant(settings, enqueue, is_small):
    quota = 20 if is_small else large_quota()
    default_quota(settings, quota)
    runs.enqueue_many(many(quota // 2 + 1))
    reads = partial(elsewhere, partial(reads_the_lock_table, enqueue))

    with transaction.atomic():
        enqueue("globex")
        assert not reads()
        runs.enqueue_many(many(2))
        assert reads()
    assert not reads()


def test_a_first_mark_of_several_runs_is_seen_under_a_large_quota(settings):
    default_quota(settings, quota := large_quota())

    with transaction.atomic():
        runs.enqueue_many(many(3))
        assert [elsewhere(partial(fits, quota - 3 + more)) for more in (0, 1)] == [True, False]


@every_way
def test_without_a_quota_nothing_is_marked(enqueue):
    with transaction.atomic():
        enqueue("acme")
        assert advisory_locks() == 0
