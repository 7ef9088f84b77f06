"""A worker's claim reads the clock once it has its lock, so it sees what was enqueued while it waited."""

from datetime import timedelta

import pytest
from django.db import connection, transaction
from psycopg import errors

from tenantfair import claim, runs
from tenantfair.db import Database
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.models import Run
from tenantfair.sql import manifest
from tests.support.db.markers import replaced
from tests.support.db.rows import sessions
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread, until_someone_waits_for
from tests.support.factories import policy_in_force
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

LOCKS = {
    "another claim": "SELECT pg_advisory_xact_lock("
    "8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint)",
    "an edit": "SELECT FROM tenantfair_policy FOR UPDATE",
}


@pytest.fixture(params=LOCKS)
def behind_a_lock(request):
    """Return a function that makes a claim, and calls `meanwhile` while that waits for its lock."""
    policy_in_force()

    def claim_behind(meanwhile, **options):
        holder.execute("BEGIN")
        holder.execute(LOCKS[request.param])
        waiting = in_django_thread(lambda: claim.claim_due(5, **options))
        until_someone_waits_for(holder, observer)
        meanwhile()
        holder.execute("ROLLBACK")
        return waiting.result(LONGEST_WAIT_SECONDS)

    # So that no slow machine ends the wait.
    patient = manifest.functions()["tenantfair_claim_queues"].definition.replace("'250ms'", "'59s'")
    with sessions() as another, replaced(another(), patient):
        holder, observer = another(), another()
        yield claim_behind


def test_a_claim_grants_a_run_that_was_enqueued_while_it_waited(behind_a_lock):
    (lease,) = behind_a_lock(lambda: runs.enqueue(echo, tenant_id="a")).leases

    assert lease.claimed_at > lease.enqueued_at


def test_a_caller_that_passes_a_time_gets_that_time(behind_a_lock):
    earlier = runs.enqueue(echo, tenant_id="a")
    now = Database("default").now()

    batch = behind_a_lock(lambda: runs.enqueue(echo, tenant_id="a"), now=now)

    assert [(lease.run_id, lease.claimed_at) for lease in batch.leases] == [(earlier, now)]


def test_the_time_to_the_next_run_counts_from_the_start_of_the_call(behind_a_lock):
    # The worker adds it to the time at which it asked.
    batch = behind_a_lock(lambda: runs.enqueue(echo, tenant_id="a", run_after=timedelta(hours=1)))

    assert batch.call.next_in > 3600


@pytest.mark.parametrize(("age", "taken"), [(30, 0), (90, 1)])
def test_leases_expire_after_the_policys_lease_time(age, taken):
    policy_in_force(lease_seconds=60)
    runs.enqueue(echo, tenant_id="a")
    (lease,) = claim.claim_due(1).leases
    Run.objects.update(claimed_at=lease.claimed_at - timedelta(seconds=age))

    assert len(claim.claim_due(1).leases) == taken


def test_the_six_argument_function_still_needs_a_time():
    with sessions() as another, pytest.raises(errors.InvalidParameterValue):
        another().execute("SELECT tenantfair_claim(NULL, NULL, 1, 5, NULL, false)")


@pytest.mark.parametrize("lock", LOCKS)
def test_a_claim_that_cannot_get_its_lock_is_refused_and_keeps_the_callers_timeout(lock):
    policy_in_force()
    with sessions() as another, transaction.atomic(), connection.cursor() as cursor:
        (holder := another()).execute("BEGIN")
        holder.execute(LOCKS[lock])
        cursor.execute("SET LOCAL lock_timeout = '5ms'")
        with pytest.raises(ClaimUnavailable, match="lock_contention"):
            claim.claim_due(1, allow_in_transaction=True)

        assert cursor.execute("SHOW lock_timeout").fetchone() == ("5ms",)
