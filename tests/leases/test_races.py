"""A reap beside holders, claims, other reapers and the policy. Each race is held open at its worst point."""

from contextlib import contextmanager
from functools import partial

import pytest
from django.db import connection, transaction

from tenantfair import leases, policy, runs
from tenantfair.claim import claim_due
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.models import AuditEntry, Policy, Run
from tests.support.db.rows import assert_exact, result
from tests.support.db.threads import all_at_once, in_django_thread, until_someone_waits_for
from tests.support.factories import claimed_lease, policy_in_force, run_in, snapshot

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _open_gates(domain):
    policy_in_force(reaper_enabled=True, reaper_dry_run_only=False)


def elsewhere(work):
    return result(in_django_thread(work))


@contextmanager
def before_the_statement(marker, work):
    """Let another session do `work` just before this one sends the statement that contains `marker`."""
    done = []

    def wrapper(execute, sql, *rest):
        if marker in sql and "leases_spared_up_to" not in sql and not done:
            done.append(elsewhere(work))
        return execute(sql, *rest)

    with connection.execute_wrapper(wrapper):
        yield done
    assert done, "the statement was never sent"


WRITES = {
    "heartbeat": lambda lease: runs.heartbeat([lease]),
    "checkpoint": lambda lease: runs.checkpoint(lease, {"row": 7}),
    "completion": lambda lease: runs.finish([runs.Completed(lease, 1)]),
    "cancel": lambda lease: runs.cancel(lease.run_id),
    "reap": lambda lease: leases.reap("bob"),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_write_between_the_search_and_the_lock_wins(write):
    lease = claimed_lease()
    with before_the_statement("SKIP LOCKED", lambda: (write(lease), snapshot(lease.run_id))) as done:
        assert leases.reap("ann") == leases.ReapResult()
    assert snapshot(lease.run_id) == done[0][1]


def test_a_takeover_just_before_the_reap_is_kept():
    run_in("claimed")
    with before_the_statement("FOR SHARE", lambda: claim_due(1)) as done:
        assert leases.reap("ann").actions == ()
    assert Run.objects.get().claim_token == done[0].leases[0].claim_token


def test_a_heartbeat_that_has_not_committed_is_skipped_and_the_next_lease_is_reaped(domain):
    held, free = run_in("claimed"), run_in("claimed")
    beat = domain.holding("UPDATE tenantfair_run SET claimed_at = now() WHERE id = %s", [held.pk])
    assert [each.run_id for each in leases.reap("ann", 1).actions] == [free.run_id]
    beat.commit()
    assert leases.stale() == []


def test_once_the_reap_has_the_lock_the_holder_and_the_claim_lose():
    lease = claimed_lease()
    outcome = [runs.Completed(lease, 1)]

    def compete():
        runs.heartbeat([lease])
        with pytest.raises(ClaimUnavailable, match="lock_contention"):
            claim_due(1)
        return runs.settle(outcome).busy

    with before_the_statement("UPDATE tenantfair_run", compete) as done:
        assert leases.reap("ann").retried == 1
    assert done == [{lease.run_id}]
    assert runs.finish(outcome) == set()
    assert not claim_due(1).leases
    assert runs.get(lease.run_id).state == "scheduled"


def test_a_second_reaper_does_not_wait_and_takes_the_next_leases():
    ids = [run_in("claimed").run_id for _ in range(3)]
    with transaction.atomic():
        first = leases.reap("ann", 2)
        second = elsewhere(lambda: leases.reap("bob", 2))
    assert [each.run_id for each in (*first.actions, *second.actions)] == ids


@pytest.mark.parametrize(
    ("close", "reason"),
    [(policy.pause_domain, "domain_paused"), (partial(policy.put_reaper, enabled=False), "reaper_disabled")],
)
def test_a_reap_waits_for_a_change_of_the_policy_and_obeys_it(domain, close, reason):
    run_in("claimed")
    with transaction.atomic():
        close()
        reap = in_django_thread(lambda: leases.reap("ann"))
        until_someone_waits_for(connection.connection, domain.db)
    assert result(reap).reason == reason
    assert leases.count_stale() == 1


def test_under_repeatable_read_a_reap_goes_on_after_the_claim_that_it_waited_for(domain):
    def reap():
        connection.cursor().execute("SET default_transaction_isolation = 'repeatable read'")
        return leases.reap("ann")

    run_in("claimed")
    with transaction.atomic():
        Policy.objects.update(scan_turn_used=1)
        reaped = in_django_thread(reap)
        until_someone_waits_for(connection.connection, domain.db)
    assert result(reaped).retried == 1


@pytest.mark.slow
def test_each_lease_goes_to_one_of_many_reapers_and_claims(domain):
    ids = [run_in("claimed", tenant_id=f"t{n % 5}", claim_attempts=n % 7).run_id for n in range(60)]

    def reap():
        return [each.run_id for _ in range(8) for each in leases.reap("ann", 4).actions]

    def claim():
        try:
            batch = claim_due(8)
        except ClaimUnavailable:
            return []
        return [each.run_id for each in (*batch.leases, *batch.poisoned)]

    found = all_at_once([reap, reap, reap, claim, claim])

    assert sorted(run_id for part in found for run_id in part) == sorted(ids)
    recorded = sum(entry.before["expired"] for entry in AuditEntry.objects.filter(action="reap"))
    assert recorded == sum(map(len, found[:3]))
    assert_exact(domain.db)
