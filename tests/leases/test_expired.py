"""`stale()` lists expired leases in every state of the domain, and changes nothing."""

from datetime import timedelta

import pytest
from django.db import connection, transaction
from django.utils import timezone

from tenantfair import leases
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Partition, Policy, Run
from tests.support.factories import LONG_AGO, STATES, policy_in_force, run_in, snapshot

pytestmark = pytest.mark.django_db


def claimed(seconds_ago, **columns):
    return run_in("claimed", claimed_at=timezone.now() - timedelta(seconds=seconds_ago), **columns)


def test_it_describes_each_expired_lease_and_no_other_run():
    policy_in_force(lease_seconds=600, max_attempts=3)
    for state in set(STATES) - {"claimed"}:
        run_in(state)
    claimed(300)
    newer = claimed(1000, tenant_id=None, claim_attempts=3)
    older = run_in("claimed", claimed_by="host:7", claim_attempts=2, queue_name="mail")

    first, second = leases.stale(10)

    assert (first.run_id, first.tenant_id, first.queue_name) == (older.run_id, "acme", "mail")
    assert (first.owner, first.attempts, first.max_attempts, first.would_action) == ("host:7", 2, 3, "retry")
    assert first.expired_at == LONG_AGO + timedelta(seconds=600)
    assert (second.run_id, second.tenant_id, second.would_action) == (newer.run_id, None, "dead_letter")
    assert first.overdue - second.overdue == newer.claimed_at - LONG_AGO
    assert timedelta(seconds=400) <= second.overdue <= timezone.now() - second.expired_at
    assert leases.stale(1)[0].run_id == older.run_id
    assert (leases.count_stale(), leases.count_stale(1)) == (2, 1)


@pytest.mark.parametrize(
    "prepare",
    [
        lambda: policy_in_force(paused=True),
        lambda: policy_in_force(lease_recovery="manual"),
        lambda: policy_in_force(admission_mode="legacy"),
        lambda: None,
        lambda: Policy.objects.all().delete(),
    ],
    ids=["paused", "manual", "legacy", "uninitialised", "no policy row"],
)
def test_it_works_in_a_read_only_transaction_whatever_the_policy(prepare):
    prepare()
    run = claimed(120)
    claimed(0)
    before = snapshot(run)
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET LOCAL transaction_read_only = on")
        assert [each.run_id for each in leases.stale()] == [run.run_id]
        assert leases.count_stale() == 1
        transaction.set_rollback(True)
    assert snapshot(run) == before


def test_among_is_applied_before_the_limit():
    run_in("claimed", tenant_id="a")
    own = claimed(120, tenant_id="b")
    among = Run.objects.filter(scope_key="b").order_by("-id")
    assert [each.run_id for each in leases.stale(1, among=among)] == [own.run_id]
    assert leases.count_stale(among=among) == 1
    assert leases.stale(among=Run.objects.none()) == []


@pytest.mark.parametrize(
    "call", [leases.stale, leases.count_stale, lambda **given: leases.reap("ann", **given)]
)
def test_a_bad_selection_is_an_error(call):
    for limit in (0, -1, True, 1.0, "5", None, 2**31):
        with pytest.raises(InvalidOption, match="a limit is"):
            call(limit=limit)
    for among in ([], "acme", Partition.objects.all(), Run.objects.all()[:5]):
        with pytest.raises(InvalidOption, match="queryset of runs"):
            call(among=among)


@pytest.mark.slow
@pytest.mark.parametrize("analyzed", ["before", "after"])
def test_the_rows_read_do_not_grow_with_the_expired_leases(analyzed):
    def rows_read():
        cursor.execute(
            "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables"
            " WHERE relname = 'tenantfair_run'"
        )
        return cursor.fetchone()[0]

    with connection.cursor() as cursor:
        run_in("queued")
        cursor.execute("ANALYZE tenantfair_run")
        cursor.execute(
            "INSERT INTO tenantfair_run (tenant_id, task_path, claim_token, claimed_at, tenant_admitted_at)"
            " SELECT 't' || n %% 50, 'task', gen_random_uuid(), %s, now()"
            " FROM generate_series(1, 20000) AS n",
            [LONG_AGO],
        )
        if analyzed == "after":
            cursor.execute("ANALYZE tenantfair_run")
        before = rows_read()
        assert (len(leases.stale(10)), leases.count_stale(100)) == (10, 100)
        assert rows_read() - before <= 2200
