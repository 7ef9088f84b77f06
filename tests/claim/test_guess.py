"""Under a backlog a claim guesses its plan. Whether it does shows in nothing but its cost (decision 0019)."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tenantfair import schema
from tests.support.claim_support import MAX_ATTEMPTS, SHIPPED, Bench, at, bench, inserted

pytestmark = pytest.mark.django_db

either_way = pytest.mark.parametrize("fruitless", [0, 1], ids=["guessed", "probed"])


@pytest.fixture
def domain(db: None) -> Iterator[Bench]:
    with bench() as found:
        yield found


@pytest.mark.parametrize(
    ("ring", "demand", "calls"),
    [
        ("a", 1, ["a", "a"]),
        ("a", 10, ["a" * 10, "a" * 10]),
        ("abc", 8, ["aaabbbcc", "aaabbbcc"]),
        ("abcde", 3, ["abc", "dde", "abc"]),
    ],
)
def test_backlog_is_claimed_without_a_probe(domain: Bench, ring: str, demand: int, calls: list[str]) -> None:
    domain.policy(cap=20)
    for scope in ring:
        domain.queued(scope, 20)
    text = inserted(SHIPPED, "RAISE 'probed';", before="v_want := ")
    function = domain.function("claim_without_probe", text)
    assert ["".join(domain.claim(demand, function=function).scopes) for _ in calls] == calls


def test_guess_that_is_wrong_locks_nothing(domain: Bench) -> None:
    """D4: the partition and the runs of a position without admissible work are not touched."""
    domain.policy(cap=1)
    domain.queued("later", wake=1)
    domain.queued("due")
    caller = domain.session()
    with caller.transaction():
        assert domain.claim(2, by=caller).scopes == ["due"]
        for table in ("partition", "run"):
            free = domain.db.execute(f"SELECT scope_key FROM tenantfair_{table} FOR UPDATE SKIP LOCKED")
            assert free.fetchall() == [("later",)]


@either_way
def test_laps_that_are_served_together_stop_at_the_cap(domain: Bench, fruitless: int) -> None:
    """As if nobody on the whole server committed meanwhile, when nothing is looked at twice without need."""
    domain.policy(cap=11, fruitless=fruitless)
    rows = domain.queued("a", 40)
    undisturbed = domain.function("claim_undisturbed", SHIPPED.replace("pg_current_snapshot()", "'same'"))
    assert domain.ids(domain.claim(32, function=undisturbed).outcomes) == rows[:11]


@either_way
def test_cap_of_one_of_several_that_is_lowered_before_the_locks_holds(domain: Bench, fruitless: int) -> None:
    domain.policy(fruitless=fruitless)
    for scope in "ab":
        domain.queued(scope, 5)
    text = inserted(SHIPPED, "PERFORM tests_barrier();", before="v_tried := NULL;")
    found = domain.while_stopped(lambda: domain.override("b", 1), domain.function("claim_stopped", text), 4)
    assert found.scopes == ["a", "a", "b", "a"]


@either_way
def test_guess_changes_no_trace_where_poison_stands_behind_a_locked_head(
    domain: Bench, fruitless: int
) -> None:
    domain.policy(fruitless=fruitless)
    domain.locking_runs(*domain.queued("a"))
    domain.queued("a", claim_attempts=MAX_ATTEMPTS)
    domain.queued("b", 2)
    assert domain.claim(2).dispositions == ["denied", "grant", "lock_miss", "grant"]


@pytest.mark.parametrize("table", ["partition", "run"])
def test_foreign_keys_do_not_wait_for_a_claim_of_heads(domain: Bench, table: str) -> None:
    domain.queued("a")
    caller = domain.session()
    with caller.transaction():
        assert domain.claim(by=caller).scopes == ["a"]
        shared = domain.db.execute(f"SELECT scope_key FROM tenantfair_{table} FOR KEY SHARE SKIP LOCKED")
        assert shared.fetchall() == [("a",)]


def stopping_in(statement: str) -> str:
    """The shipped function with a barrier inside a statement: it has read a row, and is about to lock it."""
    start = SHIPPED.index(statement)
    where_ends = min(SHIPPED.index(clause, start) for clause in ("ORDER BY", "FOR NO KEY UPDATE"))
    return f"{SHIPPED[:where_ends]} AND tests_barrier()::text IS NOT NULL {SHIPPED[where_ends:]}"


@pytest.mark.parametrize(
    ("ready", "statement"),
    [(0, "v_partitions := ARRAY"), (1, "INTO v_partitions")],
    ids=["heads", "long way"],
)
def test_partition_that_moves_while_it_is_being_locked_has_its_epoch_stepped(
    domain: Bench, ready: int, statement: str
) -> None:
    """It is written by its place in the table, which must be that of the version that was locked."""
    domain.ready("a", ready)
    domain.queued("a")
    stopped = domain.function("claim_stopped", stopping_in(statement))
    assert domain.while_stopped(lambda: domain.override("a", 5), stopped).scopes == ["a"]
    assert domain.epoch("a") == 1


def test_head_that_ends_while_it_is_being_locked_is_stale(domain: Bench) -> None:
    head, second = domain.queued("a", 2)
    stopped = domain.function("claim_stopped", stopping_in("PERFORM FROM tenantfair_run AS head"))
    found = domain.while_stopped(lambda: domain.finish(head), stopped)
    assert (found.dispositions, domain.ids(found.outcomes)) == (["stale", "grant"], [second])


def test_queue_that_is_emptied_behind_the_probe_is_granted_nothing(domain: Bench) -> None:
    domain.policy(fruitless=1)
    gone = domain.queued("a")
    domain.queued("b", 2)
    text = inserted(SHIPPED, "PERFORM tests_barrier();", before="v_left := v_demand;")
    found = domain.while_stopped(lambda: domain.finish(*gone), domain.function("claim_stopped", text), 2)
    assert found.dispositions == ["empty_page", "grant", "grant"]
    assert (domain.epoch("a"), domain.epoch("b")) == (0, 2)


def test_both_writes_store_and_return_the_same(domain: Bench) -> None:
    """That for heads, and that for any outcome: every column, but for what is drawn anew by each call."""
    for scope in ("", "a"):
        for workers in ([], {"no": "list"}, [str(number) for number in range(32)]):
            domain.queued(scope, worker_ids=json.dumps(workers))
        domain.queued(
            scope,
            wake=-50,
            started_at=at(-900),
            last_attempted_at=at(-800),
            claim_attempts=1,
            claim_abandons=4,
            failures=5,
            checkpoint_seq=6,
            args="[1]",
            kwargs='{"a": 2}',
            state="3",
            pending_signals="[4]",
            errors="[5]",
            queue_name="queue",
            backend="backend",
        )
    caller = domain.session(application_name="writer")

    def written(function: str) -> list[dict[str, Any]]:
        with caller.transaction(force_rollback=True):
            returned = domain.claim(8, by=caller, function=function).outcomes
            stored = caller.execute("SELECT * FROM tenantfair_run ORDER BY id").fetchall()
        assert len({row.claim_token for row in returned}) == 8
        drawn = dict.fromkeys(["claim_token", "call_token", "transaction_id"])
        return [row._asdict() | drawn for row in (*returned, *stored)]

    heads = inserted(SHIPPED, "RAISE 'the other write';", after="ELSIF v_count > 0 THEN")
    other = inserted(SHIPPED, "v_ordinal := '{1,2}';", before="IF v_whole AND v_ordinal IS NULL")
    assert written(domain.function("claim_heads", heads)) == written(domain.function("claim_any", other))


@pytest.mark.parametrize("step", schema.CLAIM_STEPS)
def test_steps_are_a_part_of_the_statement_that_asks(domain: Bench, step: str) -> None:
    """Called as functions, they would be planned again at every claim before PostgreSQL 18."""
    numbers = range(1, schema.FUNCTIONS[step].count(",") + 2)
    domain.db.execute("SET plan_cache_mode = force_generic_plan")
    domain.db.execute(
        f"PREPARE asks AS SELECT * FROM {step}({', '.join(f'${number}' for number in numbers)})"
    )
    plan = domain.db.execute(f"EXPLAIN EXECUTE asks ({', '.join('NULL' for _ in numbers)})").fetchall()
    assert "tenantfair_run" in str(plan)
    assert "Function Scan" not in str(plan)
