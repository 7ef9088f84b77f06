"""The doctor recounts batches."""

from datetime import timedelta

import pytest
from django.db import connection, transaction

from tenantfair import doctor, policy, runs
from tenantfair.models import Batch
from tenantfair.runs.upkeep.pruning import Rounds
from tenantfair.testing import drain
from tests.runs.batches.support import batch_of, facts, names, row
from tests.support.factories import claim

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def batch_id():
    """An open batch in which `a` has completed and `b` is queued."""
    policy.synchronize()
    batch_id = batch_of(*"ab")
    runs.finish([runs.Completed(lease=claim().leases[0], result=None)])
    return batch_id


def without_triggers(statement):
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute(f"SET LOCAL session_replication_role = replica; {statement}")


def examples():
    return [
        each
        for found in doctor.examine().findings
        if found.id == "batch_miscounted"
        for each in found.examples
    ]


@pytest.mark.parametrize(
    ("status", "follows", "expected"),
    [("completed", "next", ("open", 1, 1, 2, 0, 0)), ("failed", "report", ("failed", 0, 0, 1, 1, 0))],
)
def test_the_repair_starts_what_follows_an_end_that_was_not_counted(batch_id, status, follows, expected):
    without_triggers(
        f"UPDATE tenantfair_run SET status = '{status}', finished_at = now(), wake_at = NULL"
        " WHERE finished_at IS NULL"
    )
    (example,) = examples()
    assert example.startswith(f"{batch_id} of acme counts 1 unfinished and has 0, counts ")

    assert f"batch {batch_id}: recounted, with 0 unfinished members" in map(str, doctor.repair())

    assert (names(), facts(batch_id)) == ([*"ab", follows], expected)
    assert (doctor.examine().findings, doctor.repair()) == ((), [])
    assert len(drain()) == 1


@pytest.mark.parametrize(
    "columns", ["unfinished = 2", "unfinished = 0", "completed = 0", "finished_at = now()"]
)
def test_a_wrong_row_is_put_right(batch_id, columns):
    without_triggers(f"UPDATE tenantfair_batch SET {columns}")
    assert len(examples()) == 1

    doctor.repair()

    assert (names(), facts(batch_id), examples()) == ([*"ab"], ("open", 0, 1, 1, 0, 0), [])


def test_pruned_and_deleted_members_are_no_finding(batch_id):
    row("b").delete()
    drain()
    assert sum(Rounds("completed", 1, using="default").steps(timedelta(0))) == 2
    assert examples() == []


def test_runs_that_have_lost_their_batch_get_a_cancelled_one_and_can_be_pruned(batch_id):
    Batch.objects.all().delete()
    drain()
    assert examples() == [f"{batch_id} of acme has runs and no row"]

    doctor.repair()

    assert facts(batch_id) == ("cancelled", 0, 0, 2, 0, 0)
    assert runs.prune(older_than=timedelta(0)).deleted == 2


def test_truncating_the_runs_deletes_their_batches(batch_id):
    connection.cursor().execute("TRUNCATE tenantfair_run, tenantfair_partition CASCADE")
    assert not Batch.objects.exists()
