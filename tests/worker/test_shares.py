"""Weights and rates hold when several workers claim at the same time."""

from collections import Counter
from contextlib import ExitStack, nullcontext, suppress
from datetime import timedelta
from itertools import combinations

import pytest

from tenantfair import policy, runs
from tenantfair.claim import claim_due
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.services import dispatcher
from tests.support.db.threads import in_django_thread
from tests.support.tasks import echo
from tests.support.worker_parts import NEVER, running, until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def enqueue(tenant, count):
    runs.enqueue_many([runs.NewRun(task=echo, tenant_id=tenant)] * count)


@pytest.mark.parametrize(("demand", "calls_each"), [(1, 20), (8, 5), (50, 2)])
def test_ten_claimers_split_the_starts_three_to_one(demand, calls_each):
    total = 10 * demand * calls_each
    policy.synchronize()
    policy.put_default(total)
    policy.configure("heavy", weight=3)
    enqueue("heavy", total)
    enqueue("light", total)

    def claimer():
        tenants = []
        while (left := demand * calls_each - len(tenants)) > 0:
            with suppress(ClaimUnavailable):
                tenants += [lease.tenant_id for lease in claim_due(min(demand, left)).leases]
        return tenants

    claimers = [in_django_thread(claimer) for _ in range(10)]
    starts = Counter(tenant for each in claimers for tenant in each.result(timeout=60))

    assert starts["heavy"] / starts["light"] == pytest.approx(3, rel=0.02)


def test_several_workers_never_exceed_a_rate(monkeypatch):
    # Workers in separate processes do not take turns, so these must not either.
    monkeypatch.setattr(dispatcher, "_turns", {"default": nullcontext()})
    policy.synchronize()
    policy.configure("a", rate="25/s", burst=3)
    enqueue("a", 40)

    with ExitStack() as workers:
        for _ in range(4):
            workers.enter_context(running(Worker(concurrency=4, interval=NEVER)))
        until(lambda: not Run.objects.exclude(status="completed").exists(), "all runs are completed")

    starts = enumerate(Run.objects.order_by("started_at").values_list("started_at", flat=True))
    for (first, began), (last, ended) in combinations(starts, 2):
        assert last - first + 1 <= 3 + (ended - began) // timedelta(milliseconds=40)
