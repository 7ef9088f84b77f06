"""Measures a quiet task of ten queries, from its enqueue to its end, beside floods that compute."""

import time
from functools import partial
from statistics import median
from typing import NamedTuple

from tests.benchmarks.report import Row, ratio
from tests.benchmarks.workers import compare, read_log, running_worker, wait_until_ready

FLOODS = (1, 8)
# The floods' runs in all, which are more than any side finishes, and the rows of each.
IMPORTS = (400, 70_000)
# Celery has to finish them before a quiet task starts.
PEER_IMPORTS = (48, 70_000)
# How many lines each of them logs.
PARTS = 10
QUIET_RUNS, QUIET_GAP = 21, 0.4
_OURS = (None, "--drain-timeout=0")


class Result(NamedTuple):
    """The quiet runs' median milliseconds before, early in and later in the floods, and the floods' rate."""

    idle: float
    early: float
    busy: float
    rate: float


def computing(bench):
    clients = bench.quick_start, partial(bench.quick_start, RESERVE_PROCESS=False)
    for floods in FLOODS:
        sides = (partial(measure, bench, client, _OURS, floods) for client in clients)
        new, old = (Result(*side) for side in compare(bench, *sides, rounds=1))
        yield ratio(f"a quiet task beside {floods} computing", new.busy, "idle", new.idle, at_most=2)
        yield ratio("the same", new.busy, "one process", old.busy)
        yield ratio("the same: as the floods arrive", new.early, "one process", old.early)
        yield ratio("the same: the floods", new.rate, "one process", old.rate, "runs/s", at_least=0.95)


def beside_prefork(bench, broker):
    sides = {
        "tenantfair, 4 task processes": (
            bench.quick_start,
            (4, "--pool=processes", "--reserve=2", "--drain-timeout=0"),
        ),
        "Celery, prefork": (
            partial(bench.rival, "celery_django", BENCH_BROKER=broker, BENCH_DEFAULTS="1"),
            (None,),
        ),
    }
    for name, side in sides.items():
        idle, _, busy, rate = measure(bench, *side, 1, PEER_IMPORTS, series=1)
        yield Row(name, busy, f"a quiet task {busy:,.0f} ms; flood {rate:.1f} runs/s", f"idle: {idle:.0f} ms")


def measure(bench, new_client, arguments, floods, imports=IMPORTS, series=2):
    """Send quiet runs to an idle worker, and `series` times more beside the floods."""
    runs, rows = imports
    with bench.scope(), running_worker(bench, client := new_client(), *arguments) as (worker, log):
        wait_until_ready(client, worker, log, "enqueue_report")
        idle = _time_quiet_runs(bench, client, worker, log, QUIET_GAP / 4)
        began = time.time()
        for number in range(floods):
            client.enqueue_imports(f"flood{number}", runs // floods, rows)
        time.sleep(1)  # the workload's gap between the floods and the first quiet run
        busy = [_time_quiet_runs(bench, client, worker, log, QUIET_GAP) for _ in range(series)]
        lines = read_log(log, (1 + series) * bench.size(QUIET_RUNS) + 2, worker)
    parts = [moment for moment, sent in lines if not sent]
    return Result(idle, busy[0], busy[-1], len(parts) / PARTS / (max(parts) - began))


def _time_quiet_runs(bench, client, worker, log, gap):
    runs, lines, began = bench.size(QUIET_RUNS), [], time.time()
    for number in range(runs):
        time.sleep(gap)  # the workload's rate of arrivals
        client.enqueue_report(f"quiet{number}")
    while len(times := [1000 * (end - sent) for end, sent in lines if sent > began]) < runs:
        lines = read_log(log, len(lines) + 1, worker)
    return median(times)
