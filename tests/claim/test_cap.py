"""The cap: never passed, kept by its members, and given to the queue in strict order."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.claims import (
    MAX_ATTEMPTS,
    NOW,
    ClaimDomain,
    at,
)

pytestmark = pytest.mark.django_db


def claimed_ids(domain: ClaimDomain, demand: int = 1, **options: Any) -> list[int]:
    return domain.ids(domain.claim(demand, **options).outcomes)


# The cap


def test_exactly_the_oldest_up_to_the_cap_are_admitted(domain: ClaimDomain) -> None:
    rows = [domain.queued("a", wake=-1000 + place)[0] for place in range(30)]
    assert claimed_ids(domain, 50) == rows[:10]
    assert claimed_ids(domain, 50) == []
    assert domain.admitted("a") == rows[:10]


def test_cap_rests_on_the_rows_whatever_the_schedule_counts(domain: ClaimDomain) -> None:
    """The count decides who is on the ring. A superuser can falsify it past the triggers."""
    domain.policy(cap=3)
    rows = domain.queued("a", 6)
    assert claimed_ids(domain, 2) == rows[:2]
    falsify_count(domain, 1)
    try:
        assert claimed_ids(domain, 5) == [rows[2]]
        assert claimed_ids(domain, 5) == []
    finally:
        falsify_count(domain, len(rows))


def falsify_count(domain: ClaimDomain, unfinished: int) -> None:
    with domain.db.transaction():
        domain.db.execute("SET LOCAL session_replication_role = replica")
        domain.db.execute("UPDATE tenantfair_schedule SET unfinished_count = %s", [unfinished])


def test_released_run_keeps_its_slot(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    first, second = domain.queued("a", 2)
    assert claimed_ids(domain) == [first]
    domain.release(first)
    assert claimed_ids(domain, 5) == [first]
    assert domain.admitted("a") == [first]
    assert domain.run(second).claim_token is None


def test_run_that_is_scheduled_for_later_gives_its_slot_to_the_next(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    first, second = domain.queued("a", 2)
    assert claimed_ids(domain) == [first]
    domain.park(first)
    assert claimed_ids(domain, 5) == [second]


def test_cohort_stays_while_it_yields(domain: ClaimDomain) -> None:
    domain.policy(cap=2)
    rows = domain.queued("a", 100)
    pollers = [domain.session(), domain.session()]
    for round_number in range(10):
        held = [run for poller in pollers for run in claimed_ids(domain, by=poller, attempts=100)]
        assert sorted(held) == rows[:2]
        domain.release(*held, wake=-90 + round_number)
    domain.park(rows[0])
    assert claimed_ids(domain, 5, attempts=100) == [rows[1], rows[2]]


def test_debt_is_worked_off_before_anything_is_promoted(domain: ClaimDomain) -> None:
    domain.policy(cap=3)
    rows = domain.queued("a", 5)
    assert claimed_ids(domain, 5) == rows[:3]
    domain.policy(cap=1)
    domain.release(*rows[:3])
    assert claimed_ids(domain, 5) == rows[:3]
    for number, run in enumerate(rows[:3]):
        assert claimed_ids(domain, 5) == [], number
        domain.finish(run)
    assert claimed_ids(domain, 5) == [rows[3]]


def test_raised_cap_promotes_the_oldest_and_keeps_the_member(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    rows = domain.queued("a", 3)
    assert claimed_ids(domain, 5) == rows[:1]
    domain.policy(cap=2)
    assert claimed_ids(domain, 5) == [rows[1]]
    assert domain.admitted("a") == rows[:2]


@pytest.mark.parametrize("cap", [1, 2])
def test_admitted_work_is_granted_at_or_above_the_cap(domain: ClaimDomain, cap: int) -> None:
    domain.policy(cap=cap)
    ready, expired = domain.ready("a", claim_attempts=1)[0], domain.expired("a")[0]
    queued = domain.queued("a")[0]
    before = domain.run(queued)
    found = domain.claim(5)
    assert sorted(domain.ids(found.outcomes)) == [ready, expired]
    assert [row.claim_attempt for row in found.outcomes] == [2, 2]
    assert domain.admitted("a") == [ready, expired]
    assert {domain.run(run).tenant_admitted_at for run in (ready, expired)} == {at(-5000)}
    assert domain.run(queued) == before


def test_admitted_row_that_is_not_due_holds_its_slot_too(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    domain.ready("a", wake=1)
    domain.queued("a")
    assert set(domain.claim().dispositions) == {"cap_debt_denial"}


def test_debt_is_counted_to_its_end_however_much_of_it_is_poisoned(domain: ClaimDomain) -> None:
    """Slots that poison frees belong to the debt, lap after lap of a call, also where some is locked."""
    domain.policy(cap=1)
    domain.ready("a", 24, wake=-1000, claim_attempts=MAX_ATTEMPTS)
    ordinary = domain.ready("a", 16)
    domain.queued("a", 8)
    domain.locking_runs(*ordinary[8:])
    found = domain.claim(64)
    assert (len(found.poisoned), domain.ids(found.leases)) == (24, ordinary[:8])
    assert domain.admitted("a") == ordinary


def test_cohort_that_is_always_due_keeps_the_queue_out(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    first, second = domain.queued("a", 2)
    for _ in range(20):
        assert claimed_ids(domain, 2, attempts=100) == [first]
        domain.release(first)
    assert domain.run(second).claim_attempts == 0


def test_promotion_marks_with_now_and_later_claims_keep_the_mark(domain: ClaimDomain) -> None:
    run = domain.queued("a")[0]
    assert claimed_ids(domain) == [run]
    assert (domain.run(run).tenant_admitted_at, domain.run(run).claimed_at) == (NOW, NOW)
    domain.release(run)
    assert claimed_ids(domain, now=at(5)) == [run]
    assert claimed_ids(domain, now=at(70)) == [run]
    stolen = domain.run(run)
    assert (stolen.tenant_admitted_at, stolen.claimed_at, stolen.claim_attempts) == (NOW, at(70), 3)


# FIFO


def test_queue_is_promoted_by_due_time_then_id(domain: ClaimDomain) -> None:
    late, early, twin = (domain.queued("a", wake=wake)[0] for wake in (-10, -30, -30))
    middle = domain.queued("a", wake=-20)[0]
    assert claimed_ids(domain, 8) == [early, twin, middle, late]


@pytest.mark.parametrize("demand", [1, 2, 8])
def test_locked_head_is_never_bypassed(domain: ClaimDomain, demand: int) -> None:
    rows = domain.queued("a", 4)
    holder = domain.locking_runs(rows[0])
    found = domain.claim(demand)
    assert found.outcomes == []
    assert not {"grant", "stale", "empty_page"} & set(found.dispositions)
    holder.rollback()
    assert claimed_ids(domain, demand) == rows[:demand]


def test_locked_head_stops_its_own_scope_only(domain: ClaimDomain) -> None:
    """Also where other visits of the same plan lock nothing at all."""
    heads = [domain.queued(scope, 2)[0] for scope in ("a", "b", "c")]
    free = domain.queued("d", 2)
    domain.locking_runs(*heads)
    for demand in (4, 8):
        assert set(claimed_ids(domain, demand)) <= set(free)


def test_locked_second_lets_only_the_head_through(domain: ClaimDomain) -> None:
    rows = domain.queued("a", 4)
    domain.locking_runs(rows[1])
    assert claimed_ids(domain, 8) == rows[:1]


@pytest.mark.parametrize("step", ["pick", "lock_run"])
def test_older_run_that_is_enqueued_during_a_visit_is_first_from_the_next_read(
    domain: ClaimDomain, step: str
) -> None:
    """An enqueue that commits after the queue was read is ordered after that visit."""
    rows = domain.queued("a", 2)
    older: list[int] = []
    found = domain.while_stopped(lambda: older.extend(domain.queued("a", wake=-1000)), step)
    served = domain.ids(found.outcomes) + claimed_ids(domain, 2)
    assert served == ([*older, *rows] if step == "pick" else [rows[0], *older, rows[1]])


@pytest.mark.parametrize("poison", [False, True])
def test_head_that_moves_back_under_the_visit_is_stale(domain: ClaimDomain, poison: bool) -> None:
    head, second = domain.queued("a")[0], domain.queued("a")[0]
    domain.queued("a", wake=-50, claim_attempts=MAX_ATTEMPTS * poison)
    found = domain.while_stopped(lambda: domain.change(head, wake_at=at(-20)), "lock_run")
    assert found.dispositions == ["stale", "grant"]
    assert domain.ids(found.outcomes) == [second]


def test_what_the_call_has_granted_counts_when_more_work_arrives_during_it(domain: ClaimDomain) -> None:
    """One scope alone on the ring, served over laps at once; the next plan sees more work than slots."""
    domain.policy(cap=25)
    rows = domain.queued("a", 20)
    more: list[int] = []
    found = domain.while_stopped(lambda: more.extend(domain.queued("a", 20)), "lease", demand=32)
    assert domain.ids(found.outcomes) == [*rows, *more[:5]]
    assert len(domain.admitted("a")) == 25
