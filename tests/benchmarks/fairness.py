"""Measures how long quiet tenants wait beside floods of long tasks, and how long the floods take."""

import random
import time
from functools import partial
from statistics import median, quantiles
from typing import NamedTuple

from tenantfair.conf.values import Settings
from tests.benchmarks import chart
from tests.benchmarks.harness import ROOT
from tests.benchmarks.report import Row, ratio
from tests.benchmarks.workers import read_log, running_worker, wait_until_ready

THREADS = Settings().concurrency
FLOODS, MANY_FLOODS = 3, 8
HASHED = [f"q{number}" for number in range(8)]
CHART = ROOT / "docs/pictures/fairness.svg"

# The arguments of each worker's `work()`.
ONE_WORKER = [(THREADS,)]
TWO_QUEUES = [(THREADS // 2, "long"), (THREADS // 2, "short")]


class Load(NamedTuple):
    """The floods' runs of about a second, in all; the quiet runs, their pace and the adapters' function."""

    long_runs: int
    quiet_runs: int
    gap: float
    enqueue: str


EMPTY_TASKS = Load(96, 80, 0.05, "enqueue_quiet")
SAME_TASK = Load(240, 20, 0.5, "enqueue_same")
QUIET_TENANTS = 20


class Result(NamedTuple):
    """The quiet runs' waits in milliseconds, and the seconds until the floods were done."""

    median: float
    p95: float
    total: float


def _rivals(bench, broker):
    return {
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


def _row(what, result):
    waits = f"median {result.median:,.1f} ms, p95 {result.p95:,.1f} ms"
    return Row(what, result.p95, f"{waits}; floods done in {result.total:.1f} s")


def compare(bench, broker):
    """Yield the rows for quiet tenants that send empty tasks."""
    ours = bench.quick_start()
    celery = bench.rival("celery", BENCH_BROKER=broker, BENCH_REMEDY="queues")
    yield _row("tenantfair", measure(bench, ours, ONE_WORKER, FLOODS))
    yield _row("Celery, a queue for long tasks", measure(bench, celery, TWO_QUEUES, FLOODS))
    yield beside_idle(bench, ours)


def same_task(bench, broker, floods=FLOODS):
    """Yield the rows for quiet tenants that send the floods' task. At full scale, draw the chart."""
    queues = ",".join(HASHED)
    hashed = bench.rival("celery", BENCH_BROKER=broker, BENCH_REMEDY="hash", BENCH_QUEUES=queues)
    rivals = _rivals(bench, broker) | {f"Celery, {len(HASHED)} hashed queues": (hashed, [(THREADS, queues)])}
    sides = {"tenantfair": (bench.quick_start(), ONE_WORKER)} | dict(sorted(rivals.items()))
    results = {name: measure(bench, *side, floods, SAME_TASK) for name, side in sides.items()}
    yield from (_row(*each) for each in results.items())
    ours, celery = results["tenantfair"], results["Celery"]
    yield ratio("the floods are done after", [ours.total], "Celery", [celery.total], "s", at_most=1.3)
    yield ratio("quiet runs' median wait", [ours.median], "Celery", [celery.median], at_most=0.01)
    yield ratio("the same: p95", [ours.p95], "Celery", [celery.p95], at_most=0.01)
    if bench.scale == 1:
        title = (
            f"{floods} tenants flood {THREADS} threads with {SAME_TASK.long_runs} tasks of a second."
            f" {QUIET_TENANTS} quiet tenants send the same task once each. Shorter is better."
        )
        panels = {
            "Quiet tenants wait (median)": [each.median / 1000 for each in results.values()],
            "(95th percentile)": [each.p95 / 1000 for each in results.values()],
            "The floods are done after": [each.total for each in results.values()],
        }
        CHART.write_text(chart.bars(title, list(results), panels))


def beside_idle(bench, client):
    sides = (partial(measure, bench, client, ONE_WORKER, floods) for floods in (MANY_FLOODS, 0))
    busy, idle = ([each.p95 for each in side] for side in bench.alternate(*sides, rounds=3, warm_up=False))
    return ratio(f"p95 of quiet runs beside {MANY_FLOODS} floods", busy, "idle", idle, at_most=3)


def measure(bench, client, workers, floods, load=EMPTY_TASKS):
    """Let the floods arrive one after another at idle workers, and then send the quiet runs."""
    each, quiet = bench.size(load.long_runs // floods) if floods else 0, bench.size(load.quiet_runs, least=2)
    chance = random.Random(0)
    with bench.scope():
        for arguments in workers:
            worker, log = bench.cleanup.enter_context(running_worker(bench, client, *arguments))
        client.enqueue_flood("first", [0])
        read_log(log, 1, worker)
        wait_until_ready(client, worker, log, "enqueue_quiet")

        began = time.time()
        for number in range(floods):
            client.enqueue_flood(f"flood{number}", [chance.uniform(0.8, 1.2) for _ in range(each)])
        for number in range(quiet):
            time.sleep(load.gap)  # the workload's rate of arrivals
            getattr(client, load.enqueue)(f"quiet{number % QUIET_TENANTS}")
        lines = read_log(log, floods * each + quiet, worker)
    waits = [1000 * (start - enqueued_at) for start, enqueued_at in lines if enqueued_at]
    end = max((end for end, enqueued_at in lines if not enqueued_at), default=began)
    return Result(median(waits), quantiles(waits, n=20, method="inclusive")[-1], end - began)
