"""A batch goes from stage to stage. These tests run in one transaction, as a project's own tests do."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
from django.db import connection

from tenantfair import policy, runs
from tenantfair.exceptions import BatchClosed, BatchNotFound, InvalidOption, InvalidRun
from tenantfair.models import AuditEntry, Run
from tenantfair.runs import BulkResult, NewRun
from tenantfair.runs.batches import reading
from tenantfair.telemetry import otel
from tenantfair.testing import drain
from tests.runs.batches.support import (
    BROKEN,
    batch_of,
    collect,
    facts,
    fragile,
    named,
    names,
    own_batch,
    row,
    spread,
)
from tests.support.factories import LONG_AGO
from tests.support.tasks import add, echo

pytestmark = pytest.mark.django_db


def ran(**options):
    return [outcome.lease.args[0] for outcome in drain(**options)]


def fragile_batch(*broken, **options):
    BROKEN.update(broken)
    options = {"then": [named("next")], "on_failure": named("report")} | options
    return runs.enqueue_batch(
        [NewRun(task=fragile, args=[name]) for name in "ab"], tenant_id="acme", **options
    )


def test_the_fifo_engine_runs_the_stages_too(settings):
    settings.TENANTFAIR = {"ENGINE": "fifo", "TENANT_MODE": "none"}
    batch_of("a", "b", tenant_id=None)

    assert ran() == ["a", "b", "next"]


def test_three_later_stages_run_in_order_under_a_cap_of_one(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DEFAULT_MAX_ACTIVE_RUNS": 1}
    batch = batch_of("a", "b", then=[named("c"), [named("d"), named("e")], named("f")])

    assert (facts(batch), names()) == (("open", 0, 2, 0, 0, 0), ["a", "b"])
    assert ran() == list("abcdef")
    assert facts(batch) == ("completed", 3, 0, 6, 0, 0)
    assert [run.batch_stage for run in runs.batch_runs(batch)] == [0, 0, 1, 2, 2, 3]
    assert runs.get_batch(batch).tenant_id == "acme"


def test_a_later_stage_reads_every_result_in_the_order_of_the_enqueue(monkeypatch):
    monkeypatch.setattr(reading, "_PAGE_ROWS", 2)
    members = (NewRun(task=add, args=[number], priority=number) for number in range(4))
    batch = runs.enqueue_batch(members, then=[NewRun(task=collect)], tenant_id="acme")
    batch_of("of another batch")

    drain()

    assert [run.result for run in runs.batch_runs(batch, stage=1)] == [[1, 2, 3, 4]]


def test_members_and_on_failure_know_their_batch_and_other_runs_have_none():
    BROKEN.add("a")
    members = [NewRun(task=own_batch), NewRun(task=fragile, args=["a"])]
    batch = runs.enqueue_batch(members, on_failure=NewRun(task=own_batch), tenant_id=runs.TENANTLESS)
    runs.enqueue(own_batch, tenant_id=runs.TENANTLESS)

    drain()

    results = Run.objects.filter(status="completed", tenant_id=None).order_by("pk")
    assert [run.result for run in results] == [str(batch), None, str(batch)]


def test_a_member_that_fails_and_is_retried_gives_on_failure_once_and_then_the_next_stage_once():
    batch = fragile_batch("a")
    assert ran() == ["a", "b", "report"]
    assert facts(batch) == ("failed", 0, 0, 1, 1, 0)
    assert [run.args for run in runs.batch_runs(batch, state="failed")] == [["a"]]

    runs.retry(row("a").run_id)
    assert facts(batch) == ("open", 0, 1, 1, 0, 0)
    assert ran() == ["a"]

    BROKEN.clear()
    assert runs.retry_batch(batch) == BulkResult(matched=1, changed=1)
    assert ran() == ["a", "next"]
    assert facts(batch) == ("completed", 1, 0, 3, 0, 0)
    assert len(list(runs.batch_runs(batch))) == 3


def test_with_allow_failures_the_next_stage_follows_a_failure_and_no_retry_repeats_it():
    batch = fragile_batch("a", allow_failures=True)
    assert ran() == ["a", "b", "next"]
    assert facts(batch) == ("completed", 1, 0, 2, 1, 0)

    BROKEN.clear()
    runs.retry_many(tenant_id="acme")

    assert ran() == ["a"]
    assert facts(batch) == ("completed", 1, 0, 3, 0, 0)


@pytest.mark.parametrize(
    "end",
    [
        pytest.param(lambda: runs.cancel(row("a").run_id), id="cancel"),
        pytest.param(lambda: runs.cancel_many(tenant_id="acme", state="queued"), id="cancel_many"),
        pytest.param(lambda: Run.objects.filter(args__0="a").delete(), id="delete"),
    ],
)
@pytest.mark.parametrize(
    ("allow_failures", "follows", "expected"),
    [(False, "report", ("failed", 0, 0, 0, 0, 1)), (True, "next", ("completed", 1, 0, 1, 0, 1))],
)
def test_a_member_that_is_cancelled_or_deleted_counts_as_a_failure(end, allow_failures, follows, expected):
    batch = batch_of("a", allow_failures=allow_failures)

    end()

    assert ran() == [follows]
    assert facts(batch) == expected


def test_the_counts_keep_members_that_are_deleted_after_their_end():
    batch = fragile_batch("a")
    drain()

    Run.objects.filter(args__0="b").delete()
    BROKEN.clear()
    runs.retry_batch(batch)

    assert ran() == ["a", "next"]
    assert facts(batch) == ("completed", 1, 0, 3, 0, 0)


def test_a_stage_without_runs_is_passed_over_and_the_first_with_runs_is_there_at_once():
    batch = batch_of(then=[[], named("a"), [], [], named("b"), []])

    assert (facts(batch), names()) == (("open", 2, 1, 0, 0, 0), ["a"])
    assert ran() == ["a", "b"]
    assert facts(batch) == ("completed", 6, 0, 2, 0, 0)


def test_a_batch_without_any_run_is_completed():
    assert facts(batch_of(then=[])) == ("completed", 0, 0, 0, 0, 0)
    assert ran() == []


def test_the_next_stage_waits_for_the_members_that_a_member_adds():
    batch = runs.enqueue_batch([NewRun(task=spread, args=["a", "b"], tenant_id="acme")], then=[named("next")])

    assert ran() == ["a", "a", "b", "next"]
    assert facts(batch) == ("completed", 1, 0, 4, 0, 0)
    with pytest.raises(BatchClosed, match="is completed"):
        runs.enqueue_many([named("late")], batch_id=batch)
    assert "late" not in names()


def test_a_later_stage_keeps_its_options_and_counts_its_delay_from_its_insertion(monkeypatch):
    trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    run_id, moment, delay = uuid4(), datetime(2100, 1, 1, tzinfo=UTC), timedelta(days=400, microseconds=7)
    payload = {"args": ["b", 10**30, 'ä"\\\n'], "kwargs": {"none": None}}
    stage = [
        NewRun(task=echo, **payload, run_id=run_id, run_after=delay, priority=7, retry_limit=9),
        named("c", run_after=moment),
    ]
    with monkeypatch.context() as patch:
        patch.setattr(otel, "current_context", lambda: trace)
        batch_of("a", then=[stage])

    assert ran() == ["a"]

    b = row("b")
    assert {"args": b.args, "kwargs": b.kwargs} == payload
    assert (b.run_id, b.priority, b.retry_limit, b.trace_context) == (run_id, 7, 9, trace)
    assert b.wake_at - delay == b.enqueued_at > row("a").finished_at
    assert row("c").wake_at == moment


def test_a_later_stage_expires_after_its_own_due_time_and_then_fails_the_batch():
    hour = timedelta(hours=1)
    batch = batch_of("a", then=[[named("b", run_after=hour, expires=60), named("c", expires=LONG_AGO)]])

    assert ran() == ["a"]
    assert row("b").expires_at - row("b").wake_at == timedelta(seconds=60)
    assert ran(now=2 * hour) == ["b", "report"]
    assert facts(batch) == ("failed", 1, 0, 2, 0, 1)


def test_a_later_run_whose_id_has_been_taken_gets_another():
    taken, free = uuid4(), uuid4()
    batch = batch_of("a", then=[[named("b", run_id=taken), named("c", run_id=free)]])
    runs.enqueue(echo, args=["other"], tenant_id="acme", run_id=taken)

    assert ran() == ["a", "other", "b", "c"]
    assert (row("other").run_id, row("c").run_id) == (taken, free)
    assert facts(batch) == ("completed", 1, 0, 3, 0, 0)


def test_a_stage_of_a_paused_tenant_is_inserted_and_waits():
    policy.synchronize()
    batch = batch_of("a", allow_failures=True)
    policy.pause("acme")
    runs.cancel(row("a").run_id)

    assert (ran(), facts(batch)) == ([], ("open", 1, 1, 0, 0, 1))
    policy.resume("acme")
    assert ran() == ["next"]


@pytest.mark.parametrize("allow_failures", [False, True])
def test_nothing_follows_a_cancelled_batch(allow_failures):
    batch, other = batch_of("a", "b", allow_failures=allow_failures), batch_of("c", then=[])

    assert runs.cancel_batch(batch, actor="ada") == BulkResult(matched=2, changed=2)

    assert facts(batch) == ("cancelled", 0, 0, 0, 0, 2)
    assert ran() == ["c"]
    assert (facts(batch)[0], facts(other)[0]) == ("cancelled", "completed")
    entry = AuditEntry.objects.get(action="cancel_many")
    assert (entry.actor, entry.scope_key, entry.before) == ("ada", "acme", {"batch": str(batch)})
    for closed in (runs.retry_batch, lambda batch: runs.enqueue_many([named("late")], batch_id=batch)):
        with pytest.raises(BatchClosed, match="is cancelled"):
            closed(batch)


def test_cancelling_a_failed_batch_cancels_only_its_on_failure_run():
    batch = fragile_batch("a", on_failure=named("report", run_after=timedelta(hours=1)))
    drain()

    assert runs.cancel_batch(batch).changed == 1

    assert (ran(now=timedelta(hours=2)), facts(batch)) == ([], ("failed", 0, 0, 1, 1, 0))


def test_cancelling_all_runs_of_a_tenant_cancels_its_batches_first():
    ours = [batch_of("a"), batch_of("b", allow_failures=True)]
    batch_of("c", tenant_id="other")

    assert runs.cancel_many(tenant_id="acme", dry_run=True).changed == 2
    assert [facts(batch)[0] for batch in ours] == ["open", "open"]
    assert runs.cancel_many(tenant_id="acme").changed == 2

    assert ran() == ["c", "next"]
    assert [facts(batch) for batch in ours] == [("cancelled", 0, 0, 0, 0, 1)] * 2


def test_an_invalid_actor_cancels_nothing():
    batch = batch_of("a")

    with pytest.raises(InvalidOption):
        runs.cancel_batch(batch, actor="")

    assert facts(batch) == ("open", 0, 1, 0, 0, 0)


@pytest.mark.parametrize(
    "call",
    [
        runs.get_batch,
        runs.batch_runs,
        runs.cancel_batch,
        runs.retry_batch,
        lambda batch_id: runs.enqueue_many([named("a")], batch_id=batch_id),
    ],
)
def test_an_unknown_or_malformed_id_is_a_typed_error(call):
    with pytest.raises(BatchNotFound):
        call(uuid4())
    with pytest.raises(InvalidRun, match="a batch id is a UUID"):
        call("seven")


@pytest.mark.parametrize("filters", [{"stage": -1}, {"stage": "0"}, {"state": "open"}, {"state": ["failed"]}])
def test_batch_runs_refuses_a_bad_filter_at_the_call(filters):
    with pytest.raises(InvalidRun):
        runs.batch_runs(batch_of("a"), **filters)


def test_batch_runs_reads_each_member_a_bounded_number_of_times(monkeypatch):
    """The table has no statistics here, as after a large enqueue."""

    def rows_read():
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables"
                " WHERE relname = 'tenantfair_run'"
            )
            return cursor.fetchone()[0]

    monkeypatch.setattr(reading, "_PAGE_ROWS", 20)
    batch = batch_of(*range(400))
    batch_of(*range(600))
    before = rows_read()

    members = runs.batch_runs(batch)
    assert next(members).args == [0]
    assert rows_read() - before < 60
    assert [run.args[0] for run in members] == list(range(1, 400))
    assert rows_read() - before < 1000
