"""Several claims at once, and what would go wrong if the count did not wait for the partition."""

from __future__ import annotations

from collections import Counter
from functools import partial
from threading import Barrier

import pytest
from psycopg import errors

from tests.support.claims import NOW, ClaimDomain, Session, at
from tests.support.db.rows import in_background, result

pytestmark = pytest.mark.django_db


def claim_together(domain: ClaimDomain, session: Session, together: Barrier) -> tuple[int, set[str]]:
    together.wait(timeout=20)
    # On a slow machine those ahead can take longer than a claim waits.
    for _ in range(20):
        found = domain.claim(by=session)
        if found.error is None or found.error.error_reason != "lock_contention":
            break
    assert found.error is None
    return len(found.leases), set(found.dispositions) - {"grant"}


@pytest.mark.slow
@pytest.mark.parametrize("connections", [2, 4])
def test_last_slot_goes_to_one_of_several_connections(domain: ClaimDomain, connections: int) -> None:
    domain.policy(cap=1)
    for _ in range(10):
        rows = domain.queued("a", 5)
        together = Barrier(connections)
        calls = [
            in_background(partial(claim_together, domain, domain.session(), together))
            for _ in range(connections)
        ]
        found = [result(each) for each in calls]
        assert Counter(leases for leases, _ in found) == {1: 1, 0: connections - 1}
        assert all(denied <= {"cap_debt_denial"} for _, denied in found)
        assert domain.admitted("a") == rows[:1]
        domain.finish(*rows)


def test_random_claims_and_finishes_never_pass_a_cap_nor_claim_twice(domain: ClaimDomain) -> None:
    domain.policy(cap=3)
    for scope in "abcdef":
        domain.queued(scope, 30)
    start = Barrier(4)

    def work(number: int, session: object) -> list[object]:
        start.wait(timeout=20)
        claimed: list[object] = []
        for turn in range(25):
            found = domain.claim((1, 4, 9, 33)[(number + turn) % 4], by=session, trace=False)
            claimed += [row.claim_token for row in found.outcomes]
            over = session.execute(
                "SELECT scope_key FROM tenantfair_run WHERE tenant_admitted_at IS NOT NULL"
                " GROUP BY scope_key HAVING count(*) > 3"
            ).fetchall()
            assert over == []
            session.execute(
                "UPDATE tenantfair_run SET status = 'completed', finished_at = now(), claim_token = NULL,"
                " claimed_at = NULL, tenant_admitted_at = NULL WHERE claim_token = ANY (%s)",
                [[row.claim_token for row in found.outcomes if (number + turn) % 3]],
            )
        return claimed

    calls = [in_background(lambda number=number: work(number, domain.session())) for number in range(4)]
    tokens = [token for each in calls for token in result(each)]
    assert len(tokens) == len(set(tokens))
    assert domain.db.execute("SELECT max(claim_attempts) FROM tenantfair_run").fetchone()[0] == 1


@pytest.mark.parametrize("others", [0, 1], ids=["queue alone", "beside admitted work"])
def test_override_that_commits_before_the_partition_is_locked_holds_for_the_visit(
    domain: ClaimDomain, others: int
) -> None:
    rows = domain.ready("a", others) + domain.queued("a", 5 - others)
    found = domain.while_stopped(lambda: domain.override("a", 4), "plan", demand=5)
    assert domain.ids(found.outcomes) == rows[:4]
    assert domain.admitted("a") == rows[:4]


def test_queued_poison_waits_for_a_slot_that_was_taken_under_the_visit(domain: ClaimDomain) -> None:
    domain.claimed("a")
    poison = domain.queued("a", claim_attempts=5)[0]
    found = domain.while_stopped(lambda: domain.override("a", 1), "plan", demand=2)
    assert (found.outcomes, found.dispositions[0]) == ([], "cap_debt_denial")
    assert domain.run(poison).poisoned_at is None


def test_a_run_admitted_just_before_the_partition_is_locked_is_counted(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    _, second = domain.queued("a", 2)

    def admit() -> None:
        stranger = domain.locking_partition("a")
        domain.change(second, by=stranger, tenant_admitted_at=NOW, wake_at=at(3600))
        stranger.execute("COMMIT")

    found = domain.while_stopped(admit, "plan")
    assert (domain.admitted("a"), found.dispositions) == ([second], ["cap_debt_denial"])


def test_the_partition_is_locked_before_its_runs_are_counted(domain: ClaimDomain) -> None:
    domain.queued("a")

    def try_the_lock() -> None:
        with pytest.raises(errors.LockNotAvailable):
            domain.db.execute("SELECT FROM tenantfair_partition FOR NO KEY UPDATE NOWAIT")

    assert domain.while_stopped(try_the_lock, "pick").scopes == ["a"]


def test_the_policy_cannot_change_while_a_claim_uses_it(domain: ClaimDomain) -> None:
    domain.queued("a")
    free: list[object] = []
    try_the_lock = "SELECT FROM tenantfair_policy FOR NO KEY UPDATE SKIP LOCKED"
    found = domain.while_stopped(lambda: free.extend(domain.db.execute(try_the_lock)), "plan")
    assert (found.scopes, free) == (["a"], [])
