"""A write to each of many tenants that can start nothing does not delay the others."""

import pytest
from psycopg.types.json import Jsonb

from tests.support.claims import at

CROWD = 200
CANCEL = "UPDATE tenantfair_run SET status = 'cancelled', finished_at = now(), wake_at = NULL"
TOMORROW = "now() + interval '1 day'"


def enqueue_for_all(domain, prefix="c", wake="'2025-01-01'"):
    domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
        f" SELECT '{prefix}' || n, 't', {wake} FROM generate_series(1, {CROWD}) AS n"
    )


def claim_all(domain):
    """Claim until nothing is left, and return the tenants that were granted a run."""
    scopes = []
    for _ in range(CROWD):
        found = domain.claim(32)
        scopes += found.scopes
        if found.call.disposition == "exhausted":
            return scopes
    raise AssertionError("the claims did not end")


def capped_with_nothing_queued(domain):
    domain.policy(cap=1)
    enqueue_for_all(domain)


def capped(domain):
    capped_with_nothing_queued(domain)
    enqueue_for_all(domain)


def paused(domain):
    domain.db.execute(
        "INSERT INTO tenantfair_partition (scope_key, paused)"
        f" SELECT 'c' || n, true FROM generate_series(1, {CROWD}) AS n"
    )


def rate_limited(domain):
    domain.options(rate="1/h", rate_micros=3600 * 10**6)
    enqueue_for_all(domain)
    enqueue_for_all(domain)


def at_the_cap_of_a_queue(domain):
    domain.options(queue_caps=Jsonb({"default": 1}))
    enqueue_for_all(domain)
    enqueue_for_all(domain)


def in_capped_groups(domain):
    domain.db.execute(
        "INSERT INTO tenantfair_partition (scope_key, group_key, max_active)"
        " SELECT prefix || n, 'p' || n, cap FROM (VALUES ('p', 1), ('c', NULL)) AS kind (prefix, cap),"
        f" generate_series(1, {CROWD}) AS n"
    )
    enqueue_for_all(domain, "p")


@pytest.mark.parametrize(
    "crowd",
    [capped, capped_with_nothing_queued, paused, rate_limited, at_the_cap_of_a_queue, in_capped_groups],
)
def test_a_free_tenant_and_a_timer_do_not_wait_for_the_enqueues_of_limited_tenants(domain, crowd):
    crowd(domain)
    domain.queued("timer", wake=5)
    claim_all(domain)
    enqueue_for_all(domain)
    domain.queued("free")
    assert sorted(domain.claim(2, now=at(5)).visited) == ["free", "timer"]
    assert claim_all(domain) == []


@pytest.mark.parametrize(
    "writes",
    [
        [f"{CANCEL} WHERE wake_at IS NOT NULL"],
        ["DELETE FROM tenantfair_run WHERE wake_at IS NOT NULL"],
        [
            f"{CANCEL} WHERE wake_at IS NOT NULL",
            "UPDATE tenantfair_run SET status = 'running', finished_at = NULL, wake_at = '2025-01-01'"
            " WHERE finished_at IS NOT NULL",
        ],
    ],
    ids=["cancel", "delete", "retry"],
)
def test_a_bulk_write_to_the_queued_runs_of_capped_tenants_leaves_them_parked(domain, writes):
    capped(domain)
    enqueue_for_all(domain)
    claim_all(domain)
    for write in writes:
        domain.db.execute(write)
    domain.queued("free")
    assert domain.claim().visited == ["free"]


@pytest.mark.parametrize("order", [1, -1])
def test_a_cancel_of_queued_and_admitted_runs_together_frees_the_slot(domain, order):
    domain.policy(cap=1)
    runs = [*domain.queued("a", 2), *domain.ready("a", wake=30)]
    domain.queued("a")
    assert claim_all(domain) == []
    with domain.db.transaction():
        for run in runs[::order]:
            domain.db.execute(f"{CANCEL}, tenant_admitted_at = NULL WHERE id = %s", [run])
    assert domain.claim().scopes == ["a"]


def test_a_borrower_does_not_wait_for_the_enqueues_of_capped_tenants(domain):
    capped(domain)
    domain.options(share="slots")
    domain.options("borrower", max_active=5)
    domain.claimed("borrower")
    claim_all(domain)
    enqueue_for_all(domain)
    domain.queued("borrower")
    assert domain.claim().scopes == ["borrower"]


def test_a_tenant_whose_last_run_has_finished_is_not_taken_for_capped(domain):
    capped_with_nothing_queued(domain)
    (run,) = domain.claimed("free")
    claim_all(domain)
    enqueue_for_all(domain)
    domain.finish(run)
    domain.queued("free")
    assert domain.claim().scopes == ["free"]


def test_a_run_that_was_wrongly_taken_for_held_back_starts_before_later_rechecks(domain):
    at_the_cap_of_a_queue(domain)
    domain.queued("wrong", 2)
    claim_all(domain)
    enqueue_for_all(domain)
    domain.queued("wrong", queue_name="other")
    scopes = []
    for _ in range(CROWD // 32 + 1):
        enqueue_for_all(domain)
        scopes += domain.claim().scopes
    assert scopes == ["wrong"]


@pytest.mark.parametrize("wake", ["'2025-01-01'", TOMORROW], ids=["nudges", "timers"])
def test_one_call_drops_what_a_bulk_cancel_has_left(domain, wake):
    enqueue_for_all(domain, wake=wake)
    domain.db.execute(CANCEL)
    domain.db.execute(
        f"INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('next', 't', {wake})"
    )
    (now,) = domain.db.execute(f"SELECT {TOMORROW}").fetchone()
    assert domain.claim(now=now).call.disposition == "budget"
    assert domain.claim(now=now).visited == ["next"]


def test_a_timer_does_not_wait_for_cancelled_ones_beside_a_backlog_and_a_few_that_are_left(domain):
    domain.queued("busy", 10)
    enqueue_for_all(domain, wake=TOMORROW)
    domain.db.execute(f"{CANCEL} WHERE tenant_id <> 'busy' AND tenant_id NOT LIKE '%0'")
    domain.db.execute(
        f"INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('next', 't', {TOMORROW})"
    )
    (now,) = domain.db.execute(f"SELECT {TOMORROW}").fetchone()
    assert len(domain.claim(now=now).scopes) == 1
    assert "next" in domain.claim(32, now=now).scopes


def test_the_nudge_of_a_parent_without_runs_of_its_own_is_not_dropped(domain):
    enqueue_for_all(domain)
    domain.db.execute(CANCEL)
    domain.group("parent", "member")
    domain.queued("member")
    domain.db.execute("DELETE FROM tenantfair_nudge WHERE scope_key = 'member'")
    assert claim_all(domain) == ["member"]
