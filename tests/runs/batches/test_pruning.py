"""A batch keeps its runs until nothing more can read them, and goes with the last."""

from datetime import timedelta

import pytest
from django.db import connection

from tenantfair import runs
from tenantfair.db import Database
from tenantfair.models import Batch, Run
from tenantfair.runs import NewRun, PruneResult
from tenantfair.runs.pruning import Deletion, Rounds
from tenantfair.testing import drain
from tests.runs.batches.support import BROKEN, batch_of, collect, facts, fragile, named, names, row
from tests.runs.test_pruning import DAY, finish_many, round_of
from tests.support.db.threads import in_django_thread
from tests.support.factories import LONG_AGO, claim

pytestmark = pytest.mark.usefixtures("session")

NOW = timedelta(0)


def complete_one():
    (lease,) = claim().leases
    runs.finish([runs.Completed(lease=lease, result=lease.args[0])])


def failed_batch():
    BROKEN.add("b")
    batch_id = runs.enqueue_batch([named("a"), NewRun(task=fragile, args=["b"])], tenant_id="acme")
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


def test_each_state_has_its_own_retention_and_a_retry_still_opens_the_batch():
    empty, batch_id = batch_of(then=[]), failed_batch()
    grow_old()

    assert sum(Rounds("cancelled", 1, using="default").steps(DAY)) == 0
    assert facts(empty)[0] == "completed"
    assert sum(Rounds("completed", 1, using="default").steps(DAY)) == 1
    assert (names(), Batch.objects.get().pk) == (["b"], batch_id)

    BROKEN.clear()
    runs.retry_batch(batch_id)
    drain()
    assert facts(batch_id) == ("completed", 0, 0, 2, 0, 0)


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
