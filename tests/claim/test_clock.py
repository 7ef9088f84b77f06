"""A worker's claim reads the clock once it has its lock, so it sees what was enqueued while it waited."""

from datetime import timedelta
from functools import partial

import pytest
from django.db import connection, transaction
from psycopg import errors

from tenantfair import claim, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.models import Run
from tenantfair.runs.attempts import isolating
from tenantfair.sql import manifest
from tests.support.db.markers import replaced
from tests.support.db.rows import sessions
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread, until_someone_waits_for
from tests.support.factories import LONG_AGO, policy_in_force, run_in
from tests.support.tasks import add, echo

pytestmark = pytest.mark.django_db(transaction=True)

LOCKS = {
    "another claim": "SELECT pg_advisory_xact_lock("
    "8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint)",
    "an edit": "SELECT FROM tenantfair_policy FOR UPDATE",
}


@pytest.fixture
def patient_sessions():
    """Yield two sessions. Meanwhile a claim waits for its lock so long that no slow machine ends the wait."""
    policy_in_force()
    patient = manifest.functions()["tenantfair_claim_queues"].definition.replace("'250ms'", "'59s'")
    with sessions() as another, replaced(another(), patient):
        yield another(), another()


def claim_behind(lock, holder, observer, meanwhile, **options):
    """Make a claim, and call `meanwhile` while that waits for its lock."""
    holder.execute("BEGIN")
    holder.execute(LOCKS[lock])
    waiting = in_django_thread(lambda: claim.claim_due(5, **options))
    until_someone_waits_for(holder, observer)
    meanwhile()
    holder.execute("ROLLBACK")
    return waiting.result(LONGEST_WAIT_SECONDS)


@pytest.fixture(params=LOCKS)
def behind_a_lock(request, patient_sessions):
    return partial(claim_behind, request.param, *patient_sessions)


@pytest.fixture
def behind_another_claim(patient_sessions):
    return partial(claim_behind, "another claim", *patient_sessions)


def test_a_claim_grants_a_run_that_was_enqueued_while_it_waited(behind_a_lock):
    (lease,) = behind_a_lock(lambda: runs.enqueue(echo, tenant_id="a")).leases

    assert lease.claimed_at > lease.enqueued_at


def test_a_run_that_follows_a_pause_of_its_task_during_the_wait_does_not_start(behind_another_claim):
    def pause_and_enqueue():
        policy.pause_task(echo)
        runs.enqueue(echo, tenant_id="a")
        runs.enqueue(add, args=[1, 2], tenant_id="b")

    batch = behind_another_claim(pause_and_enqueue)

    assert [lease.task_path for lease in batch.leases] == [add.module_path]
    policy.resume_task(echo)
    assert [(lease.task_path, lease.attempt) for lease in claim.claim_due(5).leases] == [
        (echo.module_path, 1)
    ]


def test_a_claim_that_waits_for_a_pause_starts_no_run_that_its_transaction_then_enqueues(patient_sessions):
    _, observer = patient_sessions
    with transaction.atomic():
        # The claim ends before the pause's own callback, which would set the run aside.
        transaction.on_commit(lambda: waiting.result(LONGEST_WAIT_SECONDS))
        policy.pause_task(echo)
        waiting = in_django_thread(lambda: claim.claim_due(5))
        until_someone_waits_for(connection.connection, observer)
        runs.enqueue(echo, tenant_id="a")

    assert waiting.result(LONGEST_WAIT_SECONDS).leases == []
    assert Run.objects.filter(claim_token=None, claim_attempts=0).count() == 1


@pytest.mark.parametrize("state", ["failed", "claimed"])
def test_a_retry_or_an_expiry_after_a_pause_during_the_wait_starts_no_run(behind_another_claim, state):
    run = run_in(state, tenant_id="a", task_path=echo.module_path)

    def pause_and_make_due():
        policy.pause_task(echo)
        if state == "failed":
            runs.retry(run.run_id)
        else:
            Run.objects.update(claimed_at=LONG_AGO)

    batch = behind_another_claim(pause_and_make_due)

    assert (batch.leases, [each.run_id for each in batch.set_aside]) == ([], [run.run_id])


def test_a_task_that_is_resumed_during_the_wait_starts(behind_another_claim):
    policy.pause_task(echo)

    def resume_and_enqueue():
        policy.resume_task(echo)
        runs.enqueue(echo, tenant_id="a")

    assert len(behind_another_claim(resume_and_enqueue).leases) == 1


def test_a_run_that_is_given_back_during_the_wait_has_the_new_mark_of_its_tenant(behind_another_claim):
    runs.enqueue(echo, args=["kept"], tenant_id="a")
    (lost,) = claim.claim_due(1).leases

    def mark_and_give_back():
        isolating.mark_tenant(lost, "blocked", Database("default"))
        runs.finish([runs.Released(lost, started=False, interrupted=True)])

    (lease,) = behind_another_claim(mark_and_give_back).leases

    assert [mark.harm for mark in isolating.read_marks(lease.isolation or "{}")] == ["blocked"]
    assert (lease.attempt, lease.args) == (1, ["kept"])


def test_a_run_that_was_enqueued_during_the_wait_needs_no_query_for_its_payloads(behind_a_lock, monkeypatch):
    monkeypatch.setattr("tenantfair.claim.claiming._completed", lambda database, batch, most_bytes: batch)

    (lease,) = behind_a_lock(lambda: runs.enqueue(echo, args=["new"], tenant_id="a")).leases

    assert lease.args == ["new"]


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
