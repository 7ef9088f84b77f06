"""The idle check: whether a poll is worth a claim. It may say yes in vain, never no in vain."""

from __future__ import annotations

import random

import pytest

from tenantfair.claim import due_work_exists
from tests.support.claims import MAX_ATTEMPTS, NOW, ClaimDomain, Session, at

pytestmark = pytest.mark.django_db


def worth_a_claim(session: Session) -> bool:
    return bool(session.execute("SELECT tenantfair_next_claim_at(%s, NULL) <= %s", [NOW, NOW]).fetchone()[0])


@pytest.mark.slow
def test_no_is_never_wrong(domain: ClaimDomain) -> None:
    """After random writes, whenever a claim gets anything, the check said yes; and both answers occur."""
    chance = random.Random(1)
    domain.policy(cap=2)
    held: list[int] = []
    writes = [
        lambda tenant: domain.queued(tenant, chance.randint(1, 3), wake=chance.choice([-1, 0, 1])),
        lambda tenant: domain.ready(tenant, wake=chance.choice([-1, 1])),
        lambda tenant: domain.override(tenant, chance.choice([None, 1, 4])),
        lambda tenant: domain.options(tenant, paused=chance.random() < 0.3),
        lambda _: held and domain.finish(held.pop(chance.randrange(len(held)))),
        lambda _: held and domain.release(held.pop()),
        domain.expired,
        domain.waiting,
    ]
    answers = []
    for step in range(200):
        chance.choice(writes)(chance.choice(["", "a", "b", "c", "d"]))
        said = worth_a_claim(domain.db)
        found = domain.claim(chance.choice([1, 50]))
        held += domain.ids(found.leases)
        assert said or not found.outcomes, step
        answers.append((said, bool(found.outcomes)))
    assert answers.count((False, False)) > 10
    assert answers.count((True, True)) > 10


def park_everybody(domain: ClaimDomain) -> None:
    while (found := domain.claim()).call.disposition != "exhausted":
        assert found.outcomes == []


def test_no_where_nothing_can_be_granted(domain: ClaimDomain) -> None:
    assert not worth_a_claim(domain.db)
    domain.policy(cap=1)
    domain.waiting("waiting")
    domain.poisoned("poisoned")
    domain.queued("timer", wake=1)
    domain.finish(*domain.queued("finished"))
    for number in range(40):
        domain.claimed(f"full{number}")
        domain.queued(f"full{number}", 3)
    park_everybody(domain)
    assert not worth_a_claim(domain.db)
    assert domain.claim(5).outcomes == []


@pytest.mark.parametrize(
    "work",
    [
        lambda domain: domain.queued("a"),
        lambda domain: domain.queued("a", wake=0),
        lambda domain: domain.queued(""),
        lambda domain: domain.ready("full0"),
        lambda domain: domain.expired("full0"),
        lambda domain: domain.queued("a", claim_attempts=MAX_ATTEMPTS),
        lambda domain: domain.override("full20", 2),
    ],
    ids=["queued", "due right now", "tenantless", "admitted", "expired", "poison", "a raised cap"],
)
def test_yes_to_the_one_thing_that_can_be_granted(domain: ClaimDomain, work: object) -> None:
    domain.policy(cap=1)
    for number in range(40):
        domain.claimed(f"full{number}")
        domain.queued(f"full{number}")
    park_everybody(domain)
    assert not worth_a_claim(domain.db)
    work(domain)
    assert worth_a_claim(domain.db)


@pytest.mark.parametrize("column", ["wake_at", "claimed_at"])
def test_yes_once_the_alarm_of_a_parked_tenant_is_due(domain: ClaimDomain, column: str) -> None:
    domain.insert("a", tenant_admitted_at=at(-1), **{column: at(1)})
    park_everybody(domain)
    assert not worth_a_claim(domain.db)
    assert domain.db.execute("SELECT tenantfair_next_claim_at(%s, NULL) <= %s", [at(99)] * 2).fetchone()[0]


def test_a_missing_policy_row_is_yes(domain: ClaimDomain) -> None:
    """The claim then says malformed_policy, and the worker puts the row back."""
    domain.db.execute("DELETE FROM tenantfair_policy")

    assert worth_a_claim(domain.db)


def test_too_many_scopes_to_look_at_is_yes(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    for number in range(70):
        domain.claimed(f"full{number:02}")
        domain.queued(f"full{number:02}")
    domain.queued("zz")
    assert worth_a_claim(domain.db)


def test_any_number_of_tenants_with_future_runs_is_no(domain: ClaimDomain) -> None:
    for number in range(70):
        domain.queued(f"timer{number:02}", wake=1)
    park_everybody(domain)
    assert not worth_a_claim(domain.db)
    domain.queued("zz")
    assert worth_a_claim(domain.db)


def test_a_free_slot_for_a_timer_is_no_beside_due_work_without_one(domain: ClaimDomain) -> None:
    domain.policy(cap=1)
    domain.queued("timer", wake=1)
    domain.claimed("full")
    domain.queued("full")
    assert not worth_a_claim(domain.db)


def test_check_reads_only_and_needs_no_lock(domain: ClaimDomain) -> None:
    run = domain.queued("a")[0]
    domain.locking_policy()
    domain.locking_partition("a")
    domain.locking_runs(run)
    reader = domain.session()
    reader.execute("SET lock_timeout = '10s'")
    reader.execute("BEGIN READ ONLY")
    assert worth_a_claim(reader)
    held = reader.execute(
        "SELECT DISTINCT mode FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation'"
    ).fetchall()
    assert [row.mode for row in held] == ["AccessShareLock"]
    assert reader.execute("SELECT pg_current_xact_id_if_assigned()").fetchone()[0] is None


@pytest.mark.django_db(transaction=True)
def test_check_uses_the_databases_clock_and_lease(domain: ClaimDomain) -> None:
    assert not due_work_exists()
    domain.insert("a", wake_at=at(3600 * 24 * 365 * 50))
    assert not due_work_exists()
    domain.db.execute("UPDATE tenantfair_policy SET lease_seconds = 3600")
    domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, claim_token, claimed_at, tenant_admitted_at)"
        " VALUES ('a', 't', gen_random_uuid(), now() - interval '59 minutes', now())"
    )
    assert not due_work_exists()
    domain.db.execute("UPDATE tenantfair_policy SET lease_seconds = 3000")
    assert due_work_exists()
