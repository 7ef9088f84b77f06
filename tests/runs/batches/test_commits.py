"""Exactly one commit sees a stage end, however transactions overlap and whoever writes the rows."""

from __future__ import annotations

from contextlib import nullcontext
from datetime import timedelta
from queue import Queue

import psycopg
import pytest
from django.db import OperationalError, connection, transaction
from django.test.utils import CaptureQueriesContext

from tenantfair import runs
from tenantfair.claim import claim_due
from tenantfair.db import Database, sqlstates
from tenantfair.exceptions import BatchClosed
from tenantfair.models import AuditEntry, Batch, Run
from tenantfair.runs import BulkResult, Completed, Retry, Snoozed
from tenantfair.runs.batches import marking
from tenantfair.runs.upkeep import expiring
from tenantfair.testing import drain
from tests.runs.batches.support import ERROR, batch_of, facts, named, names, row
from tests.support.db.rows import FINISH_ALL, in_background, put_into, result, script, until_blocked
from tests.support.db.threads import in_django_thread, until_someone_waits_for
from tests.support.factories import LONG_AGO
from tests.support.tasks import echo


def end(session, name, state="completed"):
    put_into(session, row(name).pk, state)


def leases():
    return {lease.args[0]: lease for lease in claim_due(10).leases}


def test_of_overlapping_commits_the_last_inserts_the_stage_and_a_claim_finds_it(session):
    batch, first, second = batch_of("a", "b"), session(), session()
    for each, name in ((first, "a"), (second, "b")):
        each.execute("BEGIN")
        end(each, name)
    first.execute("SELECT tenantfair_fold()")
    commit = in_background(second.execute, "COMMIT")
    until_blocked(session(), second)
    assert first.execute("SELECT count(*) FROM tenantfair_run").fetchone() == (2,)
    first.execute("COMMIT")
    result(commit)

    assert (names(), facts(batch)) == (["a", "b", "next"], ("open", 1, 1, 2, 0, 0))
    assert list(leases()) == ["next"]


def test_outcomes_before_the_last_start_no_stage(session):
    batch = batch_of("a", "b")

    runs.finish([Completed(leases()["a"], result=1)])

    assert (names(), facts(batch)) == (["a", "b"], ("open", 0, 1, 1, 0, 0))


def test_a_last_outcome_that_is_rolled_back_starts_no_stage_and_one_stored_twice_starts_one(session):
    batch = batch_of("a")
    outcome = Completed(leases()["a"], result=1)
    with transaction.atomic():
        runs.finish([outcome])
        Database("default").execute("fold_counts")
        assert names() == ["a", "next"]
        transaction.set_rollback(True)
    assert (names(), facts(batch)) == (["a"], ("open", 0, 1, 0, 0, 0))

    assert [len(runs.finish([outcome])) for _ in range(2)] == [1, 0]

    assert (names(), facts(batch)) == (["a", "next"], ("open", 1, 1, 1, 0, 0))


def test_an_attempt_that_does_not_end_the_member_changes_no_count(session):
    batch = batch_of("a")
    runs.finish([Retry(leases()["a"], error=ERROR, delay=timedelta(0))])
    runs.finish([Snoozed(leases()["a"], delay=timedelta(0))])
    lost = leases()["a"]
    Run.objects.update(claimed_at=LONG_AGO)
    taken_over = leases()["a"]

    assert runs.finish([Completed(lost, result=1)]) == set()
    assert (names(), facts(batch)) == (["a"], ("open", 0, 1, 0, 0, 0))
    runs.finish([Completed(taken_over, result=1)])
    assert names() == ["a", "next"]


@pytest.mark.parametrize("action", ["retry", "cancel"])
def test_a_poisoned_member_keeps_its_batch_open_until_it_is_retried_or_cancelled(session, action):
    batch = batch_of("a")
    leases()
    Run.objects.update(claimed_at=LONG_AGO, claim_attempts=100)
    assert len(claim_due(1).poisoned) == 1
    assert facts(batch) == ("open", 0, 1, 0, 0, 0)

    runs.retry_batch(batch) if action == "retry" else runs.cancel(row("a").run_id)
    drain()

    assert names() == ["a", "next" if action == "retry" else "report"]


def test_commits_that_end_members_of_two_tenants_in_opposite_orders_do_not_deadlock(session):
    batches = [batch_of("b1", "b2", tenant_id="b"), batch_of("a1", "a2", tenant_id="a")]
    holder, observer, *writers = (session() for _ in range(4))
    script(holder, "BEGIN", "SELECT FROM tenantfair_batch FOR UPDATE")
    commits = []
    for writer, order in zip(writers, (["a1", "b1"], ["b2", "a2"]), strict=True):
        writer.execute("BEGIN")
        for name in order:
            end(writer, name)
        commits.append(in_background(writer.execute, "COMMIT"))
        until_blocked(observer, writer)

    holder.execute("ROLLBACK")

    list(map(result, commits))
    assert [facts(batch) for batch in batches] == [("open", 1, 1, 2, 0, 0)] * 2


def test_repeatable_read_fails_rather_than_miss_the_end_of_a_stage(session):
    batch, strict = batch_of("a", "b"), session()
    strict.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    end(strict, "a")
    end(session(), "b")

    with pytest.raises(psycopg.errors.SerializationFailure):
        strict.execute("COMMIT")

    strict.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    end(strict, "a")
    strict.execute("COMMIT")
    assert (names(), facts(batch)) == (["a", "b", "next"], ("open", 1, 1, 2, 0, 0))


@pytest.mark.parametrize("mode", ["DEFERRED", "IMMEDIATE"])
def test_savepoints_and_immediate_constraints_keep_the_counts_exact(session, mode):
    with transaction.atomic():
        connection.cursor().execute(f"SET CONSTRAINTS ALL {mode}")
        batch = batch_of("a", "b", then=[[named("c"), named("d")], named("e")])
        runs.enqueue_many([named("added")], batch_id=batch)
        runs.enqueue_many([named("plain", tenant_id="acme")] * 3)
    raw = session()
    script(raw, "BEGIN", f"SET CONSTRAINTS ALL {mode}", "SAVEPOINT s", FINISH_ALL, "ROLLBACK TO s", "COMMIT")
    assert facts(batch) == ("open", 0, 3, 0, 0, 0)

    script(raw, "BEGIN", f"SET CONSTRAINTS ALL {mode}", FINISH_ALL, "COMMIT")

    assert (names(finished_at=None), facts(batch)) == (["c", "d"], ("open", 1, 2, 3, 0, 0))
    assert list(leases()) == ["c", "d"]


def test_sql_that_changes_how_a_member_has_ended_is_counted(session):
    batch, raw = batch_of("a"), session()
    end(raw, "a", "failed")

    raw.execute("UPDATE tenantfair_run SET status = 'completed' WHERE status = 'failed'")

    assert (names(), facts(batch)) == (["a", "report", "next"], ("open", 1, 1, 1, 0, 0))


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("a", "batch_id = gen_random_uuid()"),
        ("a", "batch_id = NULL"),
        ("a", "batch_stage = NULL"),
        ("plain", "batch_stage = 0, batch_id = (SELECT batch_id FROM tenantfair_batch)"),
    ],
)
def test_a_run_never_changes_its_batch(session, name, change):
    batch_of("a")
    runs.enqueue(echo, args=["plain"], tenant_id="acme")

    with pytest.raises(psycopg.errors.IntegrityConstraintViolation, match="never changes its batch"):
        session().execute(f"UPDATE tenantfair_run SET {change} WHERE id = %s", [row(name).pk])


def test_a_member_whose_batch_is_gone_ends_like_any_run(session):
    batch_of("a")
    Batch.objects.all().delete()

    assert len(drain()) == 1
    assert names(status="completed") == names() == ["a"]


REFUSE = """
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'no'; END $$;
    CREATE CONSTRAINT TRIGGER host AFTER INSERT ON tenantfair_run {} FOR EACH ROW
        WHEN (NEW.args ->> 0 = 'c') EXECUTE FUNCTION refuse()
"""


@pytest.mark.parametrize(
    ("rule", "sqlstate"),
    [
        ("ALTER TABLE tenantfair_run ADD CONSTRAINT host CHECK (args ->> 0 <> 'c')", "23514"),
        (REFUSE.format(""), "P0001"),
        (REFUSE.format("DEFERRABLE INITIALLY DEFERRED"), "P0001"),
    ],
    ids=["check", "trigger", "deferred"],
)
def test_a_stage_that_the_project_refuses_fails_the_batch_but_not_the_outcome(session, rule, sqlstate):
    batch, raw = batch_of("a", then=[[named("b"), named("c")]], allow_failures=True), session()
    raw.execute(rule)
    try:
        drain()
    finally:
        raw.execute("DROP FUNCTION IF EXISTS refuse CASCADE")
        raw.execute("ALTER TABLE tenantfair_run DROP CONSTRAINT IF EXISTS host")
    assert names(status="completed") == names() == ["a", "report"]
    assert (facts(batch), runs.get_batch(batch).stage_error) == (("failed", 0, 0, 1, 0, 0), sqlstate)

    runs.retry_batch(batch)

    assert [outcome.lease.args for outcome in drain()] == [["b"], ["c"]]
    assert (facts(batch), runs.get_batch(batch).stage_error) == (("completed", 1, 0, 3, 0, 0), None)


@pytest.mark.parametrize("listen", [True, False])
def test_only_the_commit_that_inserts_a_stage_wakes_the_workers(session, settings, listen):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LISTEN": listen}
    batch_of("a", "b")
    listener, writer, heard = session(), session(), []
    listener.add_notify_handler(heard.append)
    channel = Database("default").value("wakeup_channel")
    listener.execute(f"LISTEN {channel}")

    for name in ("a", "b", "next"):
        end(writer, name)
        writer.execute(f"NOTIFY {channel}, '{name}'")
    while not heard or heard[-1].payload != "next":
        listener.execute("SELECT")

    assert [each.payload for each in heard] == (["a", "", "b", "next"] if listen else ["a", "b", "next"])


def test_a_transaction_that_ends_a_stage_can_be_prepared(session):
    batch, raw = batch_of("a"), session()
    raw.execute("BEGIN")
    end(raw, "a")

    raw.execute(f"PREPARE TRANSACTION '{batch}'")
    raw.execute(f"COMMIT PREPARED '{batch}'")

    assert names() == ["a", "next"]


class OpenRequest:
    """Does `work` in another thread's transaction, which stays open until `commit()`."""

    def __init__(self, work):
        done, self._may_commit = Queue(), Queue()

        def run():
            with transaction.atomic():
                done.put(work())
                self._may_commit.get(timeout=60)

        self._future = in_django_thread(run)
        done.get(timeout=60)

    def commit(self):
        self._may_commit.put(None)
        result(self._future)


def test_an_open_transaction_that_uses_a_batch_keeps_no_outcome_waiting(session):
    batch = batch_of("a", "b")
    outcome = Completed(leases()["a"], result=1)

    def use():
        runs.enqueue_many([named("c")], batch_id=batch)
        runs.cancel(row("b").run_id)
        marking.mark_cancelled(Database("default"), "acme", [batch])
        runs.get_batch(batch)

    request = OpenRequest(use)
    settled = runs.settle([outcome])
    request.commit()

    assert settled.accepted == {outcome.lease.run_id}
    assert facts(batch) == ("cancelled", 0, 1, 1, 0, 1)


@pytest.mark.parametrize(
    "overtake",
    [
        pytest.param(lambda batch: runs.cancel(row("a").run_id), id="ended"),
        pytest.param(lambda batch: runs.finish([Completed(leases()["a"], result=1)]), id="next stage"),
        pytest.param(runs.cancel_batch, id="cancelled"),
        pytest.param(lambda batch: Batch.objects.update(moving_to="other"), id="moving"),
    ],
)
def test_members_that_are_added_too_late_fail_their_commit(session, overtake):
    batch = batch_of("a")
    request = OpenRequest(lambda: runs.enqueue_many([named("late")], batch_id=batch))
    overtake(batch)

    with pytest.raises(OperationalError) as caught:
        request.commit()

    assert sqlstates.sqlstate(caught.value) == sqlstates.SERIALIZATION_FAILURE
    assert "late" not in names()


def test_outside_a_transaction_members_that_are_added_too_late_raise_batch_closed(session):
    batch, last = batch_of("a", then=[]), session()
    last.execute("BEGIN")
    end(last, "a")
    last.execute("SELECT tenantfair_fold()")
    adding = in_django_thread(lambda: runs.enqueue_many([named("late")], batch_id=batch))
    until_someone_waits_for(last, session())
    last.execute("COMMIT")

    with pytest.raises(BatchClosed):
        result(adding)

    assert (names(), facts(batch)) == (["a"], ("completed", 0, 0, 1, 0, 0))


CANCELS = [
    pytest.param(runs.cancel_batch, id="cancel_batch"),
    pytest.param(lambda batch: runs.cancel_many(tenant_id="acme"), id="cancel_many"),
]


@pytest.mark.parametrize("cancel", CANCELS)
@pytest.mark.parametrize("state", ["completed", "failed"])
@pytest.mark.parametrize("is_outcome_first", [True, False])
def test_a_cancel_that_races_the_last_outcome_leaves_nothing_unfinished(
    session, monkeypatch, cancel, state, is_outcome_first
):
    batch, last = batch_of("a"), session()
    last.execute("BEGIN")
    end(last, "a", state)
    mark_cancelled = marking.mark_cancelled

    def mark_beside_the_outcome(*arguments):
        if is_outcome_first:
            last.execute("COMMIT")
        is_marked = mark_cancelled(*arguments)
        last.execute("COMMIT")
        return is_marked

    monkeypatch.setattr(marking, "mark_cancelled", mark_beside_the_outcome)

    cancel(batch)

    assert names(finished_at=None) == []
    assert len(names()) == 1 + is_outcome_first
    assert facts(batch)[0] == ("failed" if is_outcome_first and state == "failed" else "cancelled")


def test_a_cancel_in_a_transaction_reaches_the_members_that_are_added_before_its_commit(session):
    batch = batch_of("a")
    request = OpenRequest(lambda: runs.cancel_batch(batch))
    runs.enqueue_many([named("b")], batch_id=batch)

    request.commit()

    assert facts(batch) == ("cancelled", 0, 0, 0, 0, 2)


@pytest.mark.parametrize("cancel", CANCELS)
def test_a_cancel_that_cannot_mark_the_batch_cancels_no_member(session, monkeypatch, cancel):
    monkeypatch.setattr(marking, "_TRIES", 1)
    batch, holder = batch_of("a"), session()
    script(holder, "BEGIN", "SELECT FROM tenantfair_schedule FOR UPDATE")

    assert cancel(batch) == BulkResult(matched=1, locked=1)

    assert facts(batch) == ("open", 0, 1, 0, 0, 0)


def work_of(session, statement):
    """Return what a statement and its fold do to the app's tables: scans, and rows read and written."""
    query = """
        SELECT relname, ARRAY[seq_scan + idx_scan, seq_tup_read + idx_tup_fetch, n_tup_ins + n_tup_upd]
        FROM pg_stat_xact_user_tables WHERE relname IN ('tenantfair_run', 'tenantfair_batch')
    """
    script(session, "BEGIN", "SET LOCAL enable_seqscan = off")
    before = dict(session.execute(query).fetchall())
    script(session, statement, "SET CONSTRAINTS ALL IMMEDIATE")
    after = dict(session.execute(query).fetchall())
    session.execute("COMMIT")
    return {name: [a - b for a, b in zip(after[name], before[name], strict=True)] for name in after}


def test_outcomes_update_their_batch_once_and_read_no_other_member(session):
    batch_of(*range(500))
    first = Run.objects.order_by("pk")[0].pk

    work = work_of(session(), f"{FINISH_ALL} WHERE id = ANY ('{{{first}, {first + 1}, {first + 2}}}')")

    assert work["tenantfair_batch"] == [1, 1, 1]
    assert work["tenantfair_run"][1:] == [3, 3]


def test_a_run_outside_batches_never_touches_their_table(session):
    raw = session()
    for statement in (
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
        " SELECT unnest('{a,b}'::text[]), 't', now()",
        f"{FINISH_ALL} WHERE tenant_id = 'a'",
        "DELETE FROM tenantfair_run",
    ):
        assert work_of(raw, statement)["tenantfair_batch"] == [0, 0, 0]


def test_the_last_outcome_of_a_stage_takes_as_many_statements_as_any_other(session):
    batch_of("a")
    runs.enqueue(echo, args=["plain"], tenant_id="acme")
    statements = []
    for lease in leases().values():
        with CaptureQueriesContext(connection) as captured:
            runs.finish([Completed(lease, result=1)])
        statements.append(len(captured))

    assert statements == [1, 1]
    assert names() == ["a", "plain", "next"]


def test_one_transaction_can_retry_a_failed_batch_and_add_members(session):
    batch = batch_of("a")
    end(session(), "a", "failed")

    with transaction.atomic():
        runs.retry_batch(batch)
        runs.enqueue_many([named("b")], batch_id=batch)

    assert facts(batch) == ("open", 0, 2, 0, 0, 0)


@pytest.mark.parametrize("cancel", CANCELS)
def test_one_transaction_can_retry_a_failed_batch_and_cancel_it(session, cancel):
    batch = batch_of("a", on_failure=None)
    end(session(), "a", "failed")

    with transaction.atomic():
        runs.retry_batch(batch)
        cancel(batch)

    assert facts(batch) == ("cancelled", 0, 0, 0, 0, 1)


@pytest.mark.parametrize("state", ["completed", "failed"])
def test_cancelling_a_tenant_in_a_transaction_reaches_what_follows_before_its_commit(session, state):
    batch_of("a")
    last = session()

    def end_before_the_lock(so_far):
        if not last.closed:
            end(last, "a", state)
            last.close()

    with transaction.atomic():
        runs.cancel_many(tenant_id="acme", progress=end_before_the_lock, actor="ada")
        batch_of("afterwards")

    assert len(names(status="cancelled")) == 1
    assert names(finished_at=None) == ["afterwards"]
    assert {entry.actor for entry in AuditEntry.objects.filter(action="cancel_many")} == {"ada"}


def test_an_on_failure_run_that_the_project_refuses_is_named_and_can_be_retried(session):
    batch, raw = batch_of("a"), session()
    raw.execute("ALTER TABLE tenantfair_run ADD CONSTRAINT host CHECK (args ->> 0 <> 'report')")
    try:
        end(raw, "a", "cancelled")
    finally:
        raw.execute("ALTER TABLE tenantfair_run DROP CONSTRAINT host")
    assert (names(), runs.get_batch(batch).stage_error) == (["a"], "23514")

    runs.retry_batch(batch)

    assert (names(), runs.get_batch(batch).stage_error) == (["a", "report"], None)


@pytest.mark.parametrize(
    "end_all",
    [
        pytest.param(lambda: runs.cancel_many(tenant_id=runs.ALL_TENANTS, task=echo), id="cancel_many"),
        pytest.param(lambda: sum(expiring.expire_in_batches(Database("default"))), id="expiry"),
    ],
)
def test_a_commit_that_ends_many_runs_inserts_the_stages_of_a_few_batches_of_one_tenant(session, end_all):
    for tenant in ["acme"] * 12 + ["globex"]:
        members = [named("member", expires=LONG_AGO)] * 2
        runs.enqueue_batch(members, then=[named("next")], allow_failures=True, tenant_id=tenant)
    runs.enqueue_many([named("plain", expires=LONG_AGO, tenant_id="initech")])

    end_all()

    commits = session().execute(
        "SELECT array_agg(DISTINCT scope_key), count(*) FROM tenantfair_run"
        " WHERE status = 'cancelled' GROUP BY xmin::text ORDER BY 1, 2"
    )
    assert commits.fetchall() == [(["acme"], 4), (["acme"], 20), (["globex"], 2), (["initech"], 1)]
    assert names(finished_at=None) == ["next"] * 13


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_no_run_of_a_cancelled_batch_is_retried(session, block):
    batch, raw = batch_of("a", "b"), session()
    batch_of("c", "d")
    for name in "ac":
        end(raw, name, "failed")

    with block():
        runs.cancel_batch(batch)
        with pytest.raises(BatchClosed, match="is cancelled"):
            runs.retry(row("a").run_id)
        results = [runs.retry_many(tenant_id="acme", dry_run=dry_run) for dry_run in (True, False)]

    assert results == [BulkResult(matched=2, changed=1)] * 2
    assert names(finished_at=None) == ["c", "d"]


def test_a_cancel_holds_although_its_transaction_has_retried_a_refused_stage(session):
    batch, raw = batch_of("a"), session()
    raw.execute("ALTER TABLE tenantfair_run ADD CONSTRAINT host CHECK (args ->> 0 = 'a')")
    try:
        end(raw, "a")
    finally:
        raw.execute("ALTER TABLE tenantfair_run DROP CONSTRAINT host")

    with transaction.atomic():
        runs.retry_batch(batch)
        runs.cancel_batch(batch)

    assert (names(finished_at=None), facts(batch)[0]) == ([], "cancelled")
