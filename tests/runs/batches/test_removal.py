"""The removal of a tenant starts no stage, and leaves no batch."""

import pytest

from tenantfair import runs
from tenantfair.models import Batch, Run
from tenantfair.runs.actions import removal
from tenantfair.testing import drain
from tests.runs.batches.support import batch_of, facts, names
from tests.support.factories import claim

pytestmark = pytest.mark.usefixtures("session")


def test_open_ended_and_empty_batches_go_and_those_of_others_stay():
    batch_of("ended", then=[])
    drain()
    batch_of(then=[])
    batch_of(*"ab")
    batch_of("c", allow_failures=True)
    kept = batch_of("kept", tenant_id="globex")

    result = runs.remove_tenant("acme", timeout=0)

    assert (result.removed, result.cancelled, result.deleted) == (True, 3, 4)
    assert (names(), Batch.objects.get().pk, facts(kept)[0]) == (["kept"], kept, "open")


def test_no_stage_follows_a_member_that_the_removal_waits_for():
    batch_id = batch_of("a")
    (lease,) = claim().leases

    assert runs.remove_tenant("acme", timeout=0).running == 1
    runs.finish([runs.Completed(lease=lease, result=None)])

    assert (names(), facts(batch_id)[0]) == (["a"], "cancelled")
    assert runs.remove_tenant("acme", timeout=0).removed
    assert not Batch.objects.exists()


def test_a_stage_that_starts_just_before_the_batch_is_marked_is_removed_too(monkeypatch):
    batch_of("a")
    (lease,), mark = claim().leases, removal.marking.mark_cancelled

    def finish_first(*arguments):
        runs.finish([runs.Completed(lease=lease, result=None)])
        return mark(*arguments)

    monkeypatch.setattr(removal.marking, "mark_cancelled", finish_first)

    assert runs.remove_tenant("acme", timeout=0).removed
    assert not Run.objects.exists()


def test_a_tenant_that_has_only_empty_batches_is_removed_in_steps():
    for _ in range(3):
        batch_of(then=[])

    assert [removal.removal_step("acme", limit=2).removed for _ in range(2)] == [False, True]
    assert not Batch.objects.exists()
