"""`claim_due(until=...)` repeats calls that grant nothing."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from django.db import transaction

from tenantfair.claim import ClaimBatch, claim_due
from tenantfair.claim.engines import Legacy
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.models import Policy, Run, Schedule
from tests.support.claims import claims_observed
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)

BUDGET = 32
CALLS = 32


@pytest.fixture(autouse=True)
def no_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    policy_in_force()
    monkeypatch.setattr("tenantfair.claim.claiming._LONGEST_WALK", 60)


def idle(scopes: int) -> None:
    """Add tenants that the next claims visit without a grant."""
    there = Schedule.objects.count()
    Run.objects.bulk_create(
        Run(tenant_id=f"idle {there + number}", task_path="tests.task", status="waiting")
        for number in range(scopes)
    )


def cursor() -> tuple[int, int]:
    policy = Policy.objects.get()
    return policy.scan_laps, policy.scan_ring_position


def go_on(demand: int = 1, **options: Any) -> ClaimBatch:
    """Claim on for one lap from where the cursor is."""
    laps, position = cursor()
    return claim_due(demand, until=(laps + 1, position), **options)


def inspections(batch: ClaimBatch) -> list[int]:
    return [call.inspections for call in (*batch.earlier, batch.call)]


def test_calls_go_on_until_one_is_granted_something() -> None:
    idle(2 * BUDGET + 5)
    last = run_in("queued", tenant_id="last")

    with claims_observed() as observed:
        batch = go_on()

    assert [sent["inspections"] for sent in observed] == inspections(batch)
    assert [lease.run_id for lease in batch.leases] == [last.run_id]
    assert inspections(batch) == [BUDGET, BUDGET, 6]
    assert [call.outcomes for call in batch.earlier] == [0, 0]
    assert [call.denials["empty_page"] for call in batch.earlier] == [BUDGET, BUDGET]


def test_a_call_that_is_granted_less_than_was_wanted_is_the_last() -> None:
    idle(BUDGET)
    run_in("queued", tenant_id="one")
    idle(2 * BUDGET)
    run_in("queued", tenant_id="two")

    batch = go_on(5)

    assert [lease.tenant_id for lease in batch.leases] == ["one"]
    assert inspections(batch) == [BUDGET, BUDGET]


def test_the_calls_end_at_the_given_position() -> None:
    idle(4 * BUDGET)
    position = sorted(Schedule.objects.values_list("ring_position", flat=True))[BUDGET + 5]

    assert inspections(claim_due(1, until=(0, position))) == [BUDGET] * 2
    assert inspections(claim_due(1, until=(0, position))) == [BUDGET]


def test_the_calls_end_when_no_tenant_is_left() -> None:
    idle(2 * BUDGET + 5)

    assert inspections(go_on()) == [BUDGET, BUDGET, 5]


def test_the_calls_end_when_their_time_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    idle(3 * BUDGET)
    monkeypatch.setattr("tenantfair.claim.claiming._LONGEST_WALK", 0)

    assert inspections(go_on()) == [BUDGET]


@pytest.mark.slow
def test_no_more_than_32_calls_are_made_at_once() -> None:
    idle((CALLS + 1) * BUDGET)

    assert inspections(go_on()) == [BUDGET] * CALLS


def test_an_empty_ring_means_one_call() -> None:
    assert inspections(go_on()) == [0]


def test_lease_and_attempts_are_the_policys() -> None:
    Policy.objects.update(lease_seconds=10, max_attempts=2)
    now = datetime.now(UTC)
    idle(BUDGET)
    expired = run_in("claimed", tenant_id="a", claimed_at=now - timedelta(seconds=11))
    run_in("claimed", tenant_id="a", claimed_at=now - timedelta(seconds=9))
    spent = run_in("queued", tenant_id="b", claim_attempts=2)

    batch = go_on(4, now=now)

    assert [(lease.run_id, lease.work_class) for lease in batch.leases] == [(expired.run_id, "expired")]
    assert [run.run_id for run in batch.poisoned] == [spent.run_id]


@pytest.mark.parametrize("calls_before", [1, 2])
@pytest.mark.parametrize("preference", ["ready", "expired"])
def test_the_preference_alternates_from_call_to_call(preference: str, calls_before: int) -> None:
    idle(calls_before * BUDGET)
    run_in("claimed", tenant_id="last")
    run_in("ready", tenant_id="last")

    (lease,) = go_on(preference=preference).leases

    ready_is_first = (preference == "ready") == (calls_before % 2 == 0)
    assert lease.work_class == ("admitted_ready" if ready_is_first else "expired")


def test_it_is_refused_inside_a_transaction_whatever_a_single_call_may() -> None:
    idle(1)
    with transaction.atomic(), pytest.raises(ClaimUnavailable, match="open_transaction"):
        claim_due(1, until=(1, 0), allow_in_transaction=True)
    assert cursor() == (0, 0)


def test_an_engine_without_a_ring_makes_one_call() -> None:
    policy_in_force(admission_mode="legacy")
    run_in("queued")

    batch = claim_due(1, engine=Legacy(), until=(1, 0))

    assert (len(batch.leases), batch.earlier) == (1, ())
