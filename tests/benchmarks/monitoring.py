"""Measures what QUEUE_MAX_WAIT costs the health check, and what METRICS_BY_TASK costs a worker."""

from functools import partial

from tests.benchmarks.report import ratio
from tests.benchmarks.workers import measure_drain


def lateness(bench):
    sizes, targets = (bench.size(50_000), bench.size(5000)), {"default": "1m", "slow": "2h"}
    clients = [bench.quick_start(adapter="ours_late", QUEUE_MAX_WAIT=targets) for _ in sizes]
    for client, tenants in zip(clients, sizes, strict=True):
        client.stage(tenants)
        client.vacuum()
    large, small = bench.alternate(*(client.time_health for client in clients))
    what = f"the health check finds a late queue beside {sizes[0]:,} tenants"
    yield ratio(what, large, f"{sizes[1]:,}", small, at_most=2)


def by_task(bench):
    clients = bench.quick_start(METRICS_BY_TASK=True), bench.quick_start()
    sides = (partial(measure_drain, bench, client, "enqueue_reads", 4000) for client in clients)
    counted, plain = bench.alternate(*sides, rounds=10, warm_up=False)
    yield ratio("one-query tasks with METRICS_BY_TASK", counted, "without", plain, "runs/s", at_least=0.95)
