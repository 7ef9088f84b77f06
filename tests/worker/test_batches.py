"""A worker runs the stages of a batch one after another, in threads and on the shared event loop."""

import pytest

from tenantfair import runs
from tenantfair.runs import NewRun
from tenantfair.worker import EXIT_DRAINED
from tests.runs.batches.support import collect, facts, own_batch, own_batch_async
from tests.support.worker_parts import run_until_idle

pytestmark = pytest.mark.django_db(transaction=True)


def test_a_worker_with_a_cap_of_one_is_idle_only_after_the_last_stage(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DEFAULT_MAX_ACTIVE_RUNS": 1}
    both = [NewRun(task=own_batch), NewRun(task=own_batch_async)]
    batch = runs.enqueue_batch(both, then=[*both, NewRun(task=collect)], tenant_id="acme")

    assert run_until_idle(concurrency=2, event_loop=True) == EXIT_DRAINED

    assert [run.result for run in runs.batch_runs(batch)] == [*[str(batch)] * 4, [str(batch)] * 2]
    assert facts(batch) == ("completed", 3, 0, 5, 0, 0)
