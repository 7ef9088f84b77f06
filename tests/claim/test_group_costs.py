"""The rows that are read for a group do not grow with its members.

TENANTFAIR_GROUP_SIZES sets the two sizes that are compared, such as 2000,20000.
"""

from __future__ import annotations

import os

import pytest
from psycopg import sql

from tests.claim.plans import LIVE, QUEUED, analyze, claim_statement, fill, open_measured_domain
from tests.support.claims import NOW

SIZES = [int(size) for size in os.environ.get("TENANTFAIR_GROUP_SIZES", "350,700").split(",")]
MEMBER = "'m' || lpad(n::text, 5, '0')"
# Rows of tables and entries of indexes.
READ = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname LIKE 'tenantfair%'"


@pytest.fixture
def measured(db):
    with open_measured_domain() as found:
        yield found


def build(measured, members):
    """Replace all tenants by a group whose last member, "z", has a backlog."""
    measured.db.execute("TRUNCATE tenantfair_run, tenantfair_schedule, tenantfair_partition")
    measured.policy(cap=1)
    measured.group("parent", "z")
    measured.options("z", max_active=100, member_turn=members + 1, joined_turn=members + 1)
    measured.db.execute(
        "INSERT INTO tenantfair_partition (scope_key, group_key, member_turn, joined_turn)"
        f" SELECT {MEMBER}, 'parent', n, n FROM generate_series(1, {members}) AS n"
    )


def idle(measured, members):
    measured.override("parent", 50)


def busy(measured, members):
    measured.override("parent", 50)
    fill(measured, MEMBER, QUEUED, members)


def at_their_caps(measured, members):
    fill(measured, MEMBER, LIVE, members)
    fill(measured, MEMBER, QUEUED, members)


def at_their_caps_with_shared_slots(measured, members):
    measured.options(share="slots")
    at_their_caps(measured, members)


def paused(measured, members):
    measured.db.execute("UPDATE tenantfair_partition SET paused = true WHERE scope_key LIKE 'm%'")
    fill(measured, MEMBER, QUEUED, members)


def with_future_work(measured, members):
    fill(measured, MEMBER, {"wake_at": "'2999-01-01'"}, members)


def busy_in_another_queue(measured, members):
    fill(measured, MEMBER, QUEUED | {"queue_name": "'bulk'"}, members)


def behind_the_parents_cap(measured, members):
    measured.override("parent", 1)
    measured.claimed("z")
    fill(measured, MEMBER, QUEUED, members)


def rows_read(measured, statement):
    """Return what the second of two executions reads. Both are rolled back."""
    for _ in range(2):
        with measured.db.transaction(force_rollback=True):
            (before,) = measured.db.execute(READ).fetchone()
            measured.db.execute(statement)
            (after,) = measured.db.execute(READ).fetchone()
    return int(after - before)


def settle(measured):
    """Let claims take up the nudges and places of the writes so far, as those of a worker would."""
    # For all queues, so that a claim which starts nothing visits them.
    measured.db.execute("SELECT tenantfair_enlist(scope_key) FROM tenantfair_schedule WHERE in_ring")
    measured.db.execute("UPDATE tenantfair_nudge SET queue_name = ''")
    while True:
        disposition = measured.claim(queues=["unused"], trace=False).call.disposition
        nudges = measured.db.execute("SELECT count(*) FROM tenantfair_nudge").fetchone()[0]
        if disposition == "exhausted" and nudges < 10:
            return


def costs(measured):
    measured.db.execute("VACUUM tenantfair_roster, tenantfair_nudge, tenantfair_alarm, tenantfair_partition")
    statements = {
        "claim": claim_statement(4),
        "claim for a set": claim_statement(4, ["default"]),
        "idle check": "SELECT tenantfair_next_claim_at({now}, NULL)",
        "sweep": "SELECT tenantfair_find_lost({now}, 0, 32)",
        "outlook": "SELECT tenantfair_outlook('parent', {now}), tenantfair_outlook('z', {now}) AS own",
        "explain": "SELECT tenantfair_explain(run_id, {now}, NULL, 10)"
        " FROM tenantfair_longest_waiting('z', {now}) AS run_id",
        "starts before": "SELECT tenantfair_starts_before('z', {now}, NULL, 100)",
        "next turn": "SELECT tenantfair_next_turn('parent')",
    }
    return {
        name: rows_read(measured, sql.SQL(each).format(now=NOW) if isinstance(each, str) else each)
        for name, each in statements.items()
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    "shape",
    [
        idle,
        busy,
        at_their_caps,
        at_their_caps_with_shared_slots,
        paused,
        with_future_work,
        busy_in_another_queue,
        behind_the_parents_cap,
    ],
)
def test_a_larger_group_costs_no_more_rows(measured, shape):
    found = []
    for members in SIZES:
        build(measured, members)
        shape(measured, members)
        measured.queued("z", 20)
        settle(measured)
        found.append(costs(measured))
        with measured.db.transaction(force_rollback=True):
            granted = measured.claim(4, queues=["default"]).scopes
        assert len(granted) == (0 if shape is behind_the_parents_cap else 4)
    analyze(measured)
    small, *others = (*found, costs(measured))
    for large in others:
        assert {name: (small[name], rows) for name, rows in large.items() if rows > small[name] + 20} == {}


@pytest.mark.slow
@pytest.mark.parametrize("shape", [paused, at_their_caps])
def test_claims_go_on_past_the_members_that_cannot_start(measured, shape):
    build(measured, 350)
    shape(measured, 350)
    measured.queued("z", 20)

    claims = [measured.claim(1, queues=["default"]) for _ in range(12)]

    assert "exhausted" not in [each.call.disposition for each in claims]
    assert claims[-1].scopes == ["z"]


@pytest.mark.slow
def test_the_first_claim_after_a_write_for_each_member_costs_no_more_rows(measured):
    found = []
    # A call takes up 1,024 nudges.
    for members in (max(SIZES[0], 1100), max(SIZES[1], 2200)):
        build(measured, members)
        busy(measured, members)
        found.append([rows_read(measured, claim_statement(4, queues)) for queues in (None, ["default"])])
    assert all(large < 1.1 * small for small, large in zip(*found, strict=True))
