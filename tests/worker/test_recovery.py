"""After an outage, a worker takes over no lease that expired in it, and pays for no unanswered claim."""

from datetime import timedelta

import pytest
from django.db import OperationalError
from django.utils import timezone
from psycopg import errors

from tenantfair import claim
from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.connections.availability import DISPATCHER, HEARTBEAT
from tests.support.db.rows import connect
from tests.support.factories import policy_in_force, run_in, snapshot
from tests.support.worker_parts import running, until, worker_context

pytestmark = pytest.mark.django_db(transaction=True)

LEASE = 600


@pytest.fixture(autouse=True)
def policy_with_test_lease():
    policy_in_force(lease_seconds=LEASE)


def claimed(seconds_ago, by="another"):
    moment = timezone.now() - timedelta(seconds=seconds_ago)
    return run_in("claimed", claimed_at=moment, last_attempted_at=moment, claimed_by=by, worker_ids=[by])


def come_back(seconds, *, was_down=True, holding=()):
    context = worker_context(worker_id="me")
    with context.connections.own():
        context.availability._recover(seconds, [run.claim_token for run in holding], LEASE, was_down=was_down)


@pytest.mark.parametrize("was_down", [True, False])
def test_after_a_long_outage_only_leases_that_had_expired_before_it_are_taken_over(was_down):
    claimed(900 + LEASE - 100)
    dead = claimed(900 + LEASE + 100)

    come_back(900, was_down=was_down)

    assert [lease.run_id for lease in claim.claim_due(5).leases] == [dead.run_id]


def test_a_short_outage_does_not_delay_a_takeover():
    dead = claimed(LEASE + 1)

    come_back(LEASE / 2 - 1)

    assert [lease.run_id for lease in claim.claim_due(5).leases] == [dead.run_id]


def test_recovery_does_not_wait_for_a_locked_run():
    locked, free = claimed(900, by="me"), claimed(900)
    with connect() as session, session.transaction():
        session.execute("SELECT 1 FROM tenantfair_run WHERE id = %s FOR UPDATE", [locked.id])
        come_back(900)

    assert list(Run.objects.filter(claimed_at__gt=free.claimed_at)) == [free]


def test_only_this_workers_unreceived_claims_are_refunded_and_only_once():
    unreceived = claimed(10, by="me")
    Run.objects.update(claim_attempts=2, worker_ids=["me", "me"])
    held = claimed(10, by="me")
    others = [held, claimed(10), claimed(200, by="me")]
    before = list(map(snapshot, others))

    come_back(10, holding=[held])
    come_back(10, holding=[held])

    run = Run.objects.get(pk=unreceived.pk)
    assert (run.claim_attempts, run.worker_ids, run.claim_token) == (1, ["me"], unreceived.claim_token)
    assert list(map(snapshot, others)) == before


def test_a_claim_that_only_breaks_its_connection_stays_counted():
    run = claimed(10, by="me")

    come_back(10, was_down=False)

    assert Run.objects.get(pk=run.pk).claim_attempts == 1


def test_an_outage_is_measured_from_the_last_answer_and_kept_until_its_recovery_succeeds(monkeypatch):
    clock, calls = [100.0], []

    def recover(seconds, held_tokens, lease_seconds, *, was_down):
        calls.append((seconds, was_down))
        if len(calls) == 1:
            raise OperationalError

    context = worker_context()
    availability = context.availability
    monkeypatch.setattr(availability, "_recover", recover)
    monkeypatch.setattr(
        "tenantfair.worker.connections.availability.time", type("Time", (), {"monotonic": lambda: clock[0]})
    )
    availability.succeeded(HEARTBEAT)
    clock[0] = 110.0
    availability.failed(DISPATCHER, errors.CannotConnectNow())
    availability.succeeded(HEARTBEAT)
    with context.connections.own():
        with pytest.raises(OperationalError):
            availability.verify([], LEASE)
        assert not availability.allows_claims
        clock[0] = 130.0
        availability.verify([], LEASE)
        clock[0] = 131.0
        availability.failed(DISPATCHER, errors.AdminShutdown())
        availability.verify([], LEASE)

    assert calls == [(10.0, True), (30.0, True), (1.0, False)]


def test_a_claim_whose_answer_is_lost_in_an_outage_costs_no_attempt(monkeypatch):
    claim_due = claim.claim_due

    def lose_the_answer(*args, **kwargs):
        if (batch := claim_due(*args, **kwargs)).leases:
            raise OperationalError from errors.CannotConnectNow()
        return batch

    monkeypatch.setattr(claim, "claim_due", lose_the_answer)
    run_in("queued")
    with running(Worker(listen=False, interval=0.05)):
        until(Run.objects.filter(claim_token__isnull=False, claim_attempts=0).exists, "the refund")

    assert Run.objects.get().worker_ids == []
