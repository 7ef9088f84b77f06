"""A batch keeps its runs until nothing more can read them, and goes with the last."""

from datetime import timedelta

import pytest
from django.db import connection, transaction

from tenantfair import runs
from tenantfair.db import Database
from tenantfair.exceptions import BatchClosed, BatchPruned
from tenantfair.models import Batch, Run
from tenantfair.runs import NewRun, PruneResult
from tenantfair.runs.upkeep.pruning import Deletion, Rounds
from tenantfair.testing import drain
from tests.runs.batches.support import BROKEN, batch_of, collect, facts, fragile, named, names, row
from tests.runs.upkeep.test_pruning import DAY, finish_many, round_of
from tests.support.db.threads import in_django_thread
from tests.support.factories import LONG_AGO, claim

pytestmark = pytest.mark.usefixtures("session")

NOW = timedelta(0)


def complete_one():
    (lease,) = claim().leases
    runs.finish([runs.Completed(lease=lease, result=lease.args[0])])


def failed_batch(**options):
    BROKEN.add("b")
    batch_id = runs.enqueue_batch([named("a"), NewRun(task=fragile, args=["b"])], tenant_id="acme", **options)
    drain()
    return batch_id


def grow_old():
    Run.objects.exclude(finished_at=None).update(finished_at=LONG_AGO)
    Batch.objects.exclude(finished_at=None).update(finished_at=LONG_AGO)


def test_the_next_stage_reads_every_result_whatever_was_pruned():
    batch_of(*"abc", then=[NewRun(task=collect)])
    for _ in range(3):
        complete_one()
        assert runs.prune(older_than=NOW).deleted == 0

    assert [outcome.result for outcome in drain()] == [[*"abc"]]


@pytest.mark.parametrize("size", [1, 2, 1_000])
def test_ended_batches_go_with_their_runs(size):
    for first in ("abc", "", "d"):
        batch_of(*first)
    batch_of(then=[])
    drain()

    assert runs.prune(older_than=DAY).deleted == 0
    assert runs.prune(older_than=NOW, batch_size=size, dry_run=True) == PruneResult(7, 0)
    assert Batch.objects.count() == 4
    assert runs.prune(older_than=NOW, batch_size=size) == PruneResult(7, 0)
    assert not Batch.objects.exists()


def test_the_members_stay_until_the_report_has_finished():
    batch_of(*"ab")
    complete_one()
    runs.cancel(row("b").run_id)

    assert runs.prune(older_than=NOW).deleted == 0
    complete_one()
    assert runs.prune(older_than=NOW).deleted == 3
    assert not Batch.objects.exists()


def prune_only(status):
    return sum(Rounds(status, 1, using="default").steps(NOW))


def results_after_retry(batch_id):
    """Return the names that the last stage has read. `echo` returns a name among its arguments."""
    BROKEN.clear()
    runs.retry_batch(batch_id)
    return [each if isinstance(each, str) else each[0][0] for each in drain()[-1].result]


def test_a_batch_without_members_is_kept_as_long_as_completed_runs():
    batch_of(then=[])

    prune_only("cancelled")
    assert Batch.objects.exists()
    prune_only("completed")
    assert not Batch.objects.exists()


def test_a_retried_batch_reads_every_result():
    batch_id = failed_batch(then=[NewRun(task=collect)])

    assert prune_only("completed") == 0
    assert results_after_retry(batch_id) == [*"ab"]


@pytest.mark.parametrize("allow_failures", [True, False])
def test_a_worker_comes_back_for_the_results_once_the_failed_runs_are_gone(allow_failures):
    failed_batch(allow_failures=allow_failures)
    completed = Rounds("completed", 200, using="default")

    assert sum(completed.steps(NOW)) == 0
    assert (prune_only("failed"), names()) == (1, ["a"])
    assert (sum(completed.steps(NOW)), Batch.objects.count()) == (1, 0)


def test_one_call_prunes_a_failed_batch_and_a_dry_run_says_so():
    failed_batch()

    assert runs.prune(older_than=NOW, dry_run=True) == runs.prune(older_than=NOW) == PruneResult(2, 0)


def test_a_failed_report_keeps_the_members():
    BROKEN.add("report")
    batch_of(*"ab", on_failure=NewRun(task=fragile, args=["report"]))
    runs.cancel(row("b").run_id)
    drain()

    assert prune_only("cancelled") == prune_only("completed") == 0


def test_an_expired_member_keeps_the_results():
    late = named("b", expires=LONG_AGO)
    batch_id = runs.enqueue_batch([named("a"), late], then=[NewRun(task=collect)], tenant_id="acme")
    drain()

    assert prune_only("completed") == 0
    assert results_after_retry(batch_id) == [*"ab"]


def test_a_cancelled_batch_keeps_nothing_for_a_retry():
    batch_id = failed_batch(allow_failures=True, then=[named("later", run_after=DAY)])
    runs.cancel_batch(batch_id)

    assert prune_only("completed") == 1


@pytest.fixture
def refused_batch():
    batch_id = batch_of("a", then=[NewRun(task=collect)], on_failure=None)
    Database("default").raw("ALTER TABLE tenantfair_run ADD CONSTRAINT host_rule CHECK (batch_stage = 0)")
    try:
        drain()
    finally:
        Database("default").raw("ALTER TABLE tenantfair_run DROP CONSTRAINT host_rule")
    return batch_id


def test_a_refused_stage_keeps_the_results(refused_batch):
    assert prune_only("completed") == 0
    assert results_after_retry(refused_batch) == ["a"]


def test_a_refused_stage_can_be_retried_for_as_long_as_a_failed_run(refused_batch):
    assert prune_only("failed") == 0
    with pytest.raises(BatchClosed):
        runs.retry_batch(refused_batch)
    assert (prune_only("completed"), Batch.objects.count()) == (1, 0)


def test_a_retry_that_has_not_committed_keeps_the_results():
    batch_id = failed_batch()

    with transaction.atomic():
        runs.retry_batch(batch_id)
        assert in_django_thread(lambda: runs.prune(older_than=NOW)).result().deleted == 0


def test_a_stage_fails_instead_of_reading_what_an_earlier_release_has_left():
    batch_id = failed_batch(then=[NewRun(task=collect)])
    row("a").delete()
    assert [run.args for run in runs.batch_runs(batch_id)] == [["b"]]

    BROKEN.clear()
    runs.retry_batch(batch_id)
    drain()

    (error,) = Run.objects.get(status="failed").errors
    assert (facts(batch_id)[0], error["exception_class_path"]) == (
        "failed",
        "tenantfair.exceptions.BatchPruned",
    )


def test_a_report_is_refused_only_the_states_that_have_lost_members():
    batch_id = failed_batch(on_failure=named("report", run_after=DAY))
    row("a").delete()

    with pytest.raises(BatchPruned):
        runs.batch_runs(batch_id)
    assert len(list(runs.batch_runs(batch_id, state="failed"))) == 1
    with transaction.atomic():
        runs.retry_batch(batch_id)
        assert not list(runs.batch_runs(batch_id, state="failed"))


def test_a_retry_between_the_search_and_the_deletion_keeps_the_results(monkeypatch):
    batch_id, delete = failed_batch(), Deletion.delete

    def retry_first(self, keys):
        in_django_thread(lambda: runs.retry_batch(batch_id)).result()
        delete(self, keys)

    monkeypatch.setattr(Deletion, "delete", retry_first)

    assert runs.prune(older_than=NOW).deleted == 0
    assert (names(), facts(batch_id)) == ([*"ab"], ("open", 0, 1, 1, 0, 0))


@pytest.mark.parametrize("table", ["tenantfair_run (run_id)", "tenantfair_batch"])
def test_a_foreign_key_keeps_its_batch_and_no_other(table):
    kept, _ = batch_of("a", then=[]), batch_of("b", then=[])
    drain()
    key = kept if table == "tenantfair_batch" else row("a").run_id
    Database("default").raw(f"CREATE TABLE host_note (key uuid REFERENCES {table} INITIALLY DEFERRED)")
    try:
        Database("default").raw("INSERT INTO host_note VALUES (%s)", [key])
        runs.prune(older_than=NOW)
    finally:
        Database("default").raw("DROP TABLE host_note")

    assert Batch.objects.get().pk == kept


def large_batch(count):
    """Create an open batch with many old, completed members."""
    Database("default").raw(
        "INSERT INTO tenantfair_run (tenant_id, task_path, status, finished_at, batch_id, batch_stage)"
        " SELECT 'acme', 'a.b', 'completed', %s, %s, 0 FROM generate_series(1, %s)",
        [LONG_AGO, batch_of("waits", then=[]), count],
    )


def test_a_round_reads_no_member_of_an_open_batch():
    large_batch(3000)
    finish_many("completed", 5, "2 days")

    deleted, read = round_of(Rounds("completed", 200, using="default"))

    assert deleted == 5
    assert read < 100


@pytest.mark.slow
@pytest.mark.parametrize("is_analyzed", [True, False])
def test_a_large_batch_is_pruned_in_one_pass(is_analyzed):
    large_batch(3000)
    complete_one()
    grow_old()
    if is_analyzed:
        connection.cursor().execute("ANALYZE tenantfair_run, tenantfair_batch")

    deleted, read = round_of(Rounds("completed", 50, using="default"))

    assert (deleted, Batch.objects.count()) == (3001, 0)
    assert read < 10 * 3000


@pytest.mark.parametrize("is_analyzed", [True, False])
@pytest.mark.parametrize("status", ["cancelled", "failed"])
def test_a_round_reads_no_member_that_is_kept_for_longer(status, is_analyzed):
    large_batch(3000)
    runs.cancel(row("waits").run_id)
    runs.cancel(row("report").run_id)
    grow_old()
    assert sum(Rounds("cancelled", 200, using="default").steps(DAY)) == 2
    if is_analyzed:
        connection.cursor().execute("ANALYZE tenantfair_run, tenantfair_batch")

    deleted, read = round_of(Rounds(status, 200, using="default"))

    assert deleted == 0
    assert read < 100


@pytest.mark.parametrize("is_analyzed", [True, False])
def test_a_round_reads_no_member_that_is_kept_for_a_retry(is_analyzed):
    large_batch(3000)
    runs.cancel(row("waits").run_id)
    drain()
    grow_old()
    if is_analyzed:
        connection.cursor().execute("ANALYZE tenantfair_run, tenantfair_batch")

    deleted, read = round_of(Rounds("completed", 200, using="default"))

    assert deleted == 0
    assert read < 100
