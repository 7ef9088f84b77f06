"""The retry of a batch queues its expired members, and none that someone has cancelled."""

import pytest

from tenantfair import runs
from tenantfair.testing import drain
from tests.runs.batches.support import facts, named, row
from tests.support.factories import LONG_AGO

pytestmark = pytest.mark.usefixtures("session")


def late_batch(**options):
    members = [named("a"), named("late", expires=LONG_AGO)]
    return runs.enqueue_batch(members, then=[named("next")], tenant_id="acme", **options)


def test_the_advised_retry_completes_the_batch():
    batch_id = late_batch()
    drain()

    assert runs.explain(batch_id).advice.startswith("Retry the batch")
    assert runs.retry_batch(batch_id) == runs.BulkResult(matched=1, changed=1)
    drain()
    assert facts(batch_id) == ("completed", 1, 0, 3, 0, 0)


@pytest.mark.parametrize("has_expired_before", [True, False])
def test_a_cancelled_member_stays_cancelled(has_expired_before):
    batch_id = late_batch()
    if has_expired_before:
        drain()
        runs.retry_batch(batch_id)
    runs.cancel(row("late").run_id)
    drain()

    assert runs.retry_batch(batch_id).matched == 0


def test_a_batch_that_allows_failures_has_gone_on_without_it():
    batch_id = late_batch(allow_failures=True)
    drain()

    assert runs.retry_batch(batch_id).matched == 0
