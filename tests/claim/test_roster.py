"""The roster parks the members of a large group, and hides no work that can start."""

from __future__ import annotations

from contextlib import contextmanager

import pytest
from django.db import connection, transaction

from tenantfair import claim, policy
from tenantfair.sql import manifest
from tests.claim.plans import QUEUED, fill
from tests.claim.test_group_costs import MEMBER, READ, build
from tests.claim.test_model import SEED
from tests.support.claims import at
from tests.support.db import markers
from tests.support.randomized.history import MAX_ATTEMPTS, History
from tests.support.randomized.model_check import Checker, open_model_domain


def drain(domain, **options):
    started = []
    for _ in range(100):
        batch = domain.claim(256, **options)
        started += batch.scopes
        if batch.call.disposition == "exhausted":
            return started
    raise AssertionError("the claims never end")


def pause_members(domain):
    domain.db.execute("UPDATE tenantfair_partition SET paused = true WHERE scope_key LIKE 'm%'")


def test_a_call_that_has_not_reached_every_member_is_not_exhausted(domain):
    build(domain, 100)
    fill(domain, MEMBER, QUEUED, 100)
    pause_members(domain)
    domain.queued("z")
    first = domain.claim(2)
    assert (first.scopes, first.call.disposition) == ([], "budget")
    assert domain.claim().scopes == ["z"]


def test_members_that_keep_writing_and_can_start_nothing_starve_no_other(domain):
    build(domain, 400)
    pause_members(domain)
    domain.queued("z")
    started = []
    for _ in range(7):
        fill(domain, MEMBER, QUEUED, 400)
        started += domain.claim().scopes
    assert started == ["z"]


def test_members_that_wait_for_the_parents_cap_keep_their_order(domain):
    build(domain, 100)
    domain.override("parent", 1)
    (run,) = domain.claimed("z")
    fill(domain, MEMBER, QUEUED, 100)
    assert (domain.claim().call.disposition, domain.awake()) == ("exhausted", set())
    domain.finish(run)
    assert domain.claim(5).scopes == ["m00001"]


def test_time_wakes_every_member_of_a_large_group(domain):
    build(domain, 400)
    fill(domain, MEMBER, {"wake_at": "'2999-01-01'"}, 400)
    assert drain(domain) == []
    later = at(0).replace(year=3000)
    first = drain(domain, now=later)
    assert len(first) == 400
    # Their leases have expired.
    assert sorted(drain(domain, now=later.replace(year=3001))) == sorted(first)


def test_a_higher_default_cap_wakes_the_members_that_it_held_back(domain):
    build(domain, 40)
    for _ in range(2):
        fill(domain, MEMBER, QUEUED, 40)
    assert len(drain(domain)) == 40
    domain.policy(cap=2)
    assert len(drain(domain)) == 40


def test_the_rows_of_thousands_of_writes_of_one_member_go_away(domain):
    build(domain, 1)
    domain.queued("z")
    domain.db.execute("SELECT tenantfair_enlist('z') FROM generate_series(1, 700)")
    assert drain(domain) + drain(domain) == ["z"]
    domain.queued("m00001")
    drain(domain)
    assert (
        domain.db.execute("SELECT count(*) FROM tenantfair_roster WHERE line IS NOT NULL").fetchone()[0] == 0
    )


@pytest.mark.parametrize("wake", [-1, 60])
def test_a_write_that_commits_after_its_tenant_joined_a_group_starts(domain, wake):
    (run,) = domain.queued("a", wake=3600)
    writer = domain.holding("UPDATE tenantfair_run SET wake_at = %s WHERE id = %s", [at(wake), run])
    domain.group("parent", "a")
    assert drain(domain) == []
    writer.commit()
    assert drain(domain) + drain(domain, now=at(60)) == ["a"]


def test_a_write_into_a_paused_queue_that_overlapped_the_joining_starts_after_the_resume(domain):
    (run,) = domain.queued("a", wake=3600)
    writer = domain.holding(
        "UPDATE tenantfair_run SET wake_at = %s, queue_name = 'mail' WHERE id = %s", [at(-1), run]
    )
    domain.db.execute("""UPDATE tenantfair_policy SET paused_queues = '["mail"]'""")
    domain.group("parent", "a")
    assert drain(domain) == []
    writer.commit()
    assert drain(domain) == []
    domain.db.execute("UPDATE tenantfair_policy SET paused_queues = '[]'")
    assert drain(domain) == ["a"]


def test_a_run_that_is_enqueued_during_the_switch_from_the_legacy_engine_starts(domain):
    domain.group("parent", "a")
    assert drain(domain) == []
    domain.db.execute("UPDATE tenantfair_policy SET admission_mode = 'legacy'")
    switch = domain.holding("UPDATE tenantfair_policy SET admission_mode = 'tenant_fair'")
    domain.queued("a")
    switch.commit()
    assert drain(domain) == ["a"]


@pytest.mark.django_db(transaction=True)
def test_legacy_claims_empty_the_roster_and_the_switch_of_the_mode_fills_it(domain):
    domain.pristine()
    domain.group("parent", "a")
    domain.queued("a", 2)
    assert len(claim.claim_due(1, engine=claim.Legacy()).leases) == 1
    assert domain.db.execute("SELECT * FROM tenantfair_roster").fetchall() == []
    domain.policy()
    assert domain.claim().scopes == ["a"]


def test_a_member_that_leaves_is_off_the_roster(domain):
    domain.group("parent", "a")
    domain.claimed("a")
    domain.options("a", group_key=None)
    assert domain.db.execute("SELECT * FROM tenantfair_roster WHERE scope_key = 'a'").fetchall() == []


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("lost", ["holds_slots", "NOT holds_slots"])
def test_the_sweep_enlists_a_member_whose_rows_are_lost(domain, lost):
    domain.group("parent", "a")
    domain.override("parent", 2)
    domain.claimed("a")
    domain.queued("a", 5)
    domain.db.execute(f"DELETE FROM tenantfair_roster WHERE {lost}")
    assert (claim.sweep(0), claim.sweep(0)) == ((0, 1), (0, 0))
    assert drain(domain) == ["a"]


def test_large_groups_that_share_slots_borrow_by_their_exact_counts(domain):
    domain.policy(cap=1000)
    domain.options(share="slots")
    for name, running in (("a", 300), ("b", 270)):
        domain.group(f"parent of {name}", name)
        domain.claimed(name, running)
        domain.queued(name, 5)
    assert domain.claim(4).scopes == ["b"] * 4


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_joining_a_larger_group_reads_no_more_rows(domain):
    def rows_read(members):
        build(domain, members)
        domain.db.execute("""UPDATE tenantfair_partition SET queue_turns = '{"[]": 1}'""")
        domain.db.execute("VACUUM ANALYZE tenantfair_partition")
        with transaction.atomic(), connection.cursor() as cursor:
            (before,) = cursor.execute(READ).fetchone()
            policy.configure("new", parent="parent")
            return cursor.execute(READ).fetchone()[0] - before

    assert rows_read(2000) <= rows_read(1000) + 20


@contextmanager
def every_group_is_large(domain):
    """Lower the sizes at which rows stand for members, and at which a visit is cut short."""
    functions = manifest.functions()
    sizes = {"tenantfair_work_in_group": ("32;", "0;"), "tenantfair_group_candidates": ("64;", "2;")}
    try:
        for name, (shipped, lowered) in sizes.items():
            assert functions[name].definition.count(shipped) == 1
            markers.define(domain.db, functions[name].definition.replace(shipped, lowered))
        yield
    finally:
        for name in sizes:
            markers.define(domain.db, functions[name].definition)


@pytest.mark.slow
@pytest.mark.django_db
def test_random_histories_of_large_groups_keep_the_limits_and_lose_no_work():
    with open_model_domain() as domain, every_group_is_large(domain):
        for seed in range(SEED, SEED + 3):
            history = History(domain, seed)
            history.options.add("groups")
            checker = Checker(history)
            history.begin()
            checker.look()
            for _ in range(20):
                history.chance.choice((history.write, history.write, history.wait))()
                checker.look()
                before, request = checker.domain, history.request()
                found = domain.claim(**request, now=history.now, attempts=MAX_ATTEMPTS)
                checker.look()
                checker.check_limits(before, found)
                if found.call.disposition == "exhausted" and before.share == "starts":
                    assert checker.startable(history.now, request["queues"]) == [], history.log
