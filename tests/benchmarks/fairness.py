"""Measures how long quiet tenants wait beside floods of long tasks, and how long the floods take."""

import random
import time
from functools import partial
from statistics import median, quantiles
from typing import NamedTuple

from tenantfair.defaults import BY_VERSION
from tests.benchmarks import chart
from tests.benchmarks.harness import README_SETTINGS, ROOT
from tests.benchmarks.report import Row, ratio
from tests.benchmarks.workers import read_log, running_worker

THREADS = BY_VERSION[README_SETTINGS["DEFAULTS"]]["CONCURRENCY"]
FLOODS = (1, 3, 8)
# The floods divide these runs of about a second among them.
LONG_RUNS = 96
QUIET_RUNS, QUIET_TENANTS, QUIET_GAP = 80, 20, 0.05
CHART = ROOT / "docs/pictures/fairness.svg"

# The arguments of each worker's `work()`.
ONE_WORKER = [(THREADS,)]
TWO_QUEUES = [(THREADS // 2, "long"), (THREADS // 2, "short")]


class Result(NamedTuple):
    """The quiet runs' waits in milliseconds, and the seconds until the floods were done."""

    median: float
    p95: float
    total: float


def compare(bench, broker):
    """Yield the rows, and draw the chart unless the run is scaled down."""
    ours = bench.quick_start()
    sides = {
        "tenantfair": (ours, ONE_WORKER),
        "Celery": (bench.rival("celery", BENCH_BROKER=broker), ONE_WORKER),
        "procrastinate": (bench.rival("procrastinate"), ONE_WORKER),
        "pgqueuer": (bench.rival("pgqueuer"), ONE_WORKER),
        "Celery, a queue for long tasks": (
            bench.rival("celery", BENCH_BROKER=broker, BENCH_REMEDY="queues"),
            TWO_QUEUES,
        ),
        "procrastinate, a lock per tenant": (bench.rival("procrastinate", BENCH_REMEDY="lock"), ONE_WORKER),
        "pgqueuer, a limit on long tasks": (bench.rival("pgqueuer", BENCH_REMEDY="limit"), ONE_WORKER),
    }
    for floods in FLOODS:
        results = {name: measure(bench, *side, floods) for name, side in sides.items()}
        for name, each in results.items():
            waits = f"median {each.median:,.1f} ms, p95 {each.p95:,.1f} ms"
            yield Row(f"{floods} flooding, {name}", each.p95, f"{waits}; floods done in {each.total:.1f} s")
    if bench.scale == 1:
        title = (
            f"{floods} tenants flood {THREADS} threads with {LONG_RUNS} tasks of a second. Shorter is better."
        )
        panels = {
            "Quiet tenants wait (95th percentile)": [each.p95 / 1000 for each in results.values()],
            "The floods are done after": [each.total for each in results.values()],
        }
        CHART.write_text(chart.bars(title, list(results), panels))
    yield beside_idle(bench, ours)


def beside_idle(bench, client):
    sides = (partial(measure, bench, client, ONE_WORKER, floods) for floods in (FLOODS[-1], 0))
    busy, idle = ([each.p95 for each in side] for side in bench.alternate(*sides, rounds=3, warm_up=False))
    return ratio(f"p95 of quiet runs beside {FLOODS[-1]} floods", busy, "idle", idle, at_most=3)


def measure(bench, client, workers, floods):
    """Let the floods arrive one after another at idle workers, and then send the quiet runs."""
    each, quiet = bench.size(LONG_RUNS // floods) if floods else 0, bench.size(QUIET_RUNS, least=2)
    chance = random.Random(0)
    with bench.scope():
        for arguments in workers:
            worker, log = bench.cleanup.enter_context(running_worker(bench, client, *arguments))
        client.enqueue_flood("first", [0])
        client.enqueue_quiet("first")
        read_log(log, 2, worker)
        log.write_text("")

        began = time.time()
        for number in range(floods):
            client.enqueue_flood(f"flood{number}", [chance.uniform(0.8, 1.2) for _ in range(each)])
        for number in range(quiet):
            time.sleep(QUIET_GAP)  # the workload's rate of arrivals
            client.enqueue_quiet(f"quiet{number % QUIET_TENANTS}")
        lines = read_log(log, floods * each + quiet, worker)
    waits = [1000 * (start - enqueued_at) for start, enqueued_at in lines if enqueued_at]
    end = max((end for end, enqueued_at in lines if not enqueued_at), default=began)
    return Result(median(waits), quantiles(waits, n=20, method="inclusive")[-1], end - began)
