"""With many databases, a batch is on its tenant's, and each call finds it there."""

from __future__ import annotations

from uuid import uuid4

import pytest
from django.db import OperationalError

from tenantfair import runs
from tenantfair.exceptions import InvalidRun, RunBusy, RunExists
from tenantfair.models import Batch, Partition, Run
from tenantfair.runs import NewRun
from tenantfair.testing import drain
from tests.runs.batches.support import batch_of, collect, facts, named, spread
from tests.support.db.many_databases import PLACED, down


def test_a_batch_runs_on_its_tenants_database_and_is_found_by_its_id(east):
    batch = runs.enqueue_batch(
        [NewRun(task=spread, args=["a"])], then=[NewRun(task=collect)], tenant_id="emca"
    )
    cancelled = batch_of("b", tenant_id="emca")
    assert runs.cancel_batch(cancelled).changed == 1

    assert len(drain()) == 3

    assert [run.result for run in runs.batch_runs(batch, stage=1)] == [[None, [["a"], {}]]]
    assert (facts(batch)[0], facts(cancelled)[0]) == ("completed", "cancelled")
    assert (Run.objects.count(), Batch.objects.count()) == (0, 0)
    with pytest.raises(InvalidRun, match="one tenant"):
        runs.enqueue_batch([named("c", tenant_id="acme"), named("d", tenant_id="emca")])
    with down(east), pytest.raises(OperationalError):
        runs.get_batch(batch)


def test_when_the_map_is_ahead_of_a_move_members_join_their_batch_and_a_new_batch_is_held(east):
    old = batch_of("a", batch_id=uuid4())
    PLACED["acme"] = east

    runs.enqueue_many([named("b")], batch_id=old)
    with pytest.raises(RunExists):
        batch_of("c", batch_id=old)
    new = batch_of("d")

    assert Run.objects.filter(batch_id=old).count() == 2
    assert Batch.objects.using(east).get().pk == new
    assert Partition.objects.using(east).get().moved_to == "default"


@pytest.mark.django_db
def test_a_batch_that_is_moving_to_an_unlisted_database_can_only_be_counted():
    batch = batch_of("a")
    members = runs.batch_runs(batch)
    Batch.objects.update(moving_to="elsewhere")

    assert facts(batch) == ("open", 0, 1, 0, 0, 0)
    for refused in (
        runs.batch_runs,
        runs.cancel_batch,
        runs.retry_batch,
        lambda _: runs.enqueue_many([named("b")], batch_id=batch),
        lambda _: list(members),
    ):
        with pytest.raises(RunBusy):
            refused(batch)
