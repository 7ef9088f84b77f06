"""The sizes of workers after large tasks, and what it costs to return their memory."""

import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.benchmarks import workers
from tests.benchmarks.fairness import THREADS
from tests.benchmarks.report import Row, ratio
from tests.support.releases import LAST_RELEASE

KINDS = ("rows", "photo", "arrays", "download")
LIBRARIES = {"xml": "lxml", "photo": "Pillow", "arrays": "NumPy"}
# Twice the unreserved threads.
FLOOD = 34
OURS, CELERY = "tenantfair", "Celery, 2 processes"


def compare(bench, broker):
    ours, released = (
        bench.quick_start(adapter="ours_large", released=is_released, python=bench.peers_python())
        for is_released in (False, True)
    )
    celery = bench.rival("celery_large", BENCH_DEFAULTS="1", BENCH_BROKER=broker)
    procrastinate = bench.rival("procrastinate_large", BENCH_DEFAULTS="1")
    sides = {
        OURS: (ours, None),
        LAST_RELEASE: (released, None),
        CELERY: (celery, 2),
        f"Celery, {THREADS} processes": (celery, THREADS),
        f"procrastinate, {THREADS} threads": (procrastinate, THREADS),
    }
    needs = {kind: bench.beside(ours).need(kind) for kind in KINDS}
    yield Row("one task's need", max(needs.values()), _listed(needs))

    sizes = {name: {kind: _in_turn(bench, *side, kind) for kind in KINDS} for name, side in sides.items()}
    finals = {name: {kind: after for kind, (_, after) in each.items()} for name, each in sizes.items()}
    for name, each in finals.items():
        before = f"before: {sizes[name][KINDS[0]][0]:.0f} MB"
        yield Row(f"{name}, after large tasks in turn", sum(each.values()), _listed(each), before)
    yield _growth_row("growth after large tasks in turn", sizes, needs)
    totals = {name: [sum(finals[name].values())] for name in (OURS, CELERY)}
    yield ratio("the sum of the final sizes", totals[OURS], CELERY, totals[CELERY], "MB", at_most=1)

    sizes = {
        name: {kind: _after_flood(bench, *sides[name], kind) for kind in KINDS}
        for name in (OURS, LAST_RELEASE)
    }
    yield _growth_row("growth that is left after a flood", sizes, needs)
    yield from _flood_times(bench, ours, released)


def _flood_times(bench, *clients):
    for kind, library in LIBRARIES.items():
        with _warm(bench, clients[0]) as (_, new_side), _warm(bench, clients[1]) as (_, old_side):
            sides = (partial(run, kind, bench.size(FLOOD)) for run in (new_side, old_side))
            new, old = bench.alternate(*sides, rounds=8)
        yield ratio(f"a flood with {library}", new, LAST_RELEASE, old, "s", at_most=1.2)


def _in_turn(bench, client, slots, kind):
    """Return a worker's megabytes before and after large tasks that never run at the same time."""
    with _warm(bench, client, slots) as (worker, run):
        before = worker.megabytes()
        for _ in range(bench.size(20)):
            run(kind, 1)
            run("small", 2)
        return before, _settled(worker)


def _after_flood(bench, client, slots, kind):
    """Return a worker's megabytes before a flood, and after that and one more task."""
    with _warm(bench, client, slots) as (worker, run):
        before = worker.megabytes()
        run(kind, bench.size(FLOOD))
        run(kind, 1)
        return before, _settled(worker)


@contextmanager
def _warm(bench, client, slots=None):
    """Yield a worker that has run small tasks, and a function that returns the seconds that tasks take."""
    with workers.running_worker(bench, client, slots) as (worker, log):

        def run(kind, runs):
            log.write_text("")
            began = time.time()
            client.enqueue_large(kind, runs)
            return max(end for end, _ in workers.read_log(log, runs, worker)) - began

        workers.wait_until_whole(client, worker)
        run("small", 2 * THREADS)
        yield worker, run


def _settled(worker):
    time.sleep(2)  # the workload's pace: the size is that of an idle worker
    return worker.megabytes()


def _growth_row(what, sizes, needs):
    ours, released = (
        max((after - before) / needs[kind] for kind, (before, after) in sizes[name].items())
        for name in (OURS, LAST_RELEASE)
    )
    what = f"{what}, to one task's need, in the worst kind"
    return Row(what, ours, f"{ours:.2f}", f"{LAST_RELEASE}: {released:.2f}", at_most=2)


def _listed(megabytes):
    return ", ".join(f"{kind} {size:,.0f}" for kind, size in megabytes.items()) + " MB"


def beside_celerys_worker(bench, broker):
    """Compare the default workers of a large Celery project: their memory, and what their start costs."""
    clients = bench.celery("celery_heavy", "tenantfair://"), bench.celery("celery_heavy", broker)
    (sizes, times), (their_sizes, their_times) = workers.compare(
        bench, *(partial(_start_and_work, bench, client) for client in clients)
    )
    name = "celery worker -c 8"
    yield ratio("a large project's worker, after 500 tasks", sizes, name, their_sizes, "MB", at_most=0.5)
    yield ratio("CPU time until its first task", times, name, their_times, "s", at_most=1.2)


def _start_and_work(bench, client):
    log, runs = Path(client.environment["BENCH_STARTS"]), bench.size(500, least=16)
    log.write_text("")
    client.enqueue_backlog(1)
    with bench.scope():
        worker = bench.beside(client)
        worker.ping()
        before = worker.cpu_seconds()
        worker.send("work")
        workers.read_log(log, 1, worker)
        seconds = worker.cpu_seconds() - before
        client.enqueue_backlog(runs)
        workers.read_log(log, runs + 1, worker)
        return _settled(worker), seconds
