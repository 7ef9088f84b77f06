"""Floods of short runs beside the last release, with the README's settings. The workers stay up."""

import tempfile
import time
from contextlib import contextmanager
from functools import partial
from statistics import median
from typing import NamedTuple

from tests.benchmarks import workers
from tests.benchmarks.harness import Client
from tests.benchmarks.report import Row, ratio
from tests.support.releases import LAST_RELEASE

ROUNDS = 4
DELAY_SECONDS = 0.001


class Flood(NamedTuple):
    """`runs` that take about a second, of the adapter's `KINDS` at random."""

    what: str
    kinds: tuple
    runs: int
    at_least: float = 0.97


TEN_QUERIES = Flood("ten-query tasks", ("ten queries",), 400, 1.2)
FLOODS = (
    Flood("empty tasks", ("empty",), 3000),
    Flood("one-query tasks", ("one query",), 1500),
    Flood("three-query tasks", ("three queries",), 800, 1.2),
    TEN_QUERIES,
    Flood("two updates", ("two updates in a transaction",), 700, 1.2),
    Flood("two queries around a wait", ("two queries around a wait of 20 ms",), 600),
    Flood("sleeps of 5 ms", ("5 ms",), 1200),
    Flood("sleeps of 100 ms", ("100 ms",), 170),
    Flood("a mix of all", ("empty", "one query", "5 ms", "100 ms", "ten queries"), 600),
)
IN_POOL = Flood("one-query tasks in the process pool", ("one query",), 600)
POOL = (workers.POOL_SLOTS, "--pool=processes")


def rates(bench, *, delay=0):
    with _sides(bench, None, delay=delay) as sides:
        for flood in FLOODS:
            yield _rate_row(bench, sides, flood)
    with _sides(bench, *POOL, delay=delay) as sides:
        yield _rate_row(bench, sides, IN_POOL)


def starts(bench):
    with _sides(bench, None) as sides:
        yield _start_row(bench, sides, "a lone run", None)
        for flood in FLOODS:
            yield _start_row(bench, sides, f"a quiet tenant's beside {flood.what}", flood)
    with _sides(bench, *POOL) as sides:
        yield _start_row(bench, sides, f"a quiet tenant's beside {IN_POOL.what}", IN_POOL)


def neighbours(bench):
    """Measure what a flood of ten-query tasks costs a quiet tenant, and one with a cap of one."""
    for settings in ({}, {"RESERVE_PROCESS": False}):
        where = " in one process" if settings else ""
        with _sides(bench, None, **settings) as sides:
            yield _start_row(bench, sides, f"a quiet tenant's beside {TEN_QUERIES.what}{where}", TEN_QUERIES)
            yield _capped_row(bench, sides, f"runs under a cap of 1 beside them{where}", TEN_QUERIES)


@contextmanager
def _sides(bench, *arguments, delay=0, **settings):
    """Yield the client, the worker and its log, for the working tree and for the last release."""
    with bench.scope():
        sides = []
        for client in (bench.quick_start(**settings), bench.quick_start(released=True, **settings)):
            client.create_accounts()
            distant = behind_relay(bench, client, delay) if delay else {}
            worker, log = bench.cleanup.enter_context(
                workers.running_worker(bench, client, *arguments, **distant)
            )
            sides.append((client, worker, log))
        for client, worker, log in sides:
            if arguments != POOL and not settings:  # those have no reserve's process
                workers.wait_until_whole(client, worker)
            client.enqueue_quiet("first")
            workers.read_log(log, 1, worker)
        yield sides


def behind_relay(bench, client, seconds):
    """Return the variables with which a worker reaches the database of `client` across a delay."""
    folder = bench.cleanup.enter_context(tempfile.TemporaryDirectory())
    relay = Client([*client.command[:-1], "relay"], client.environment)
    bench.cleanup.callback(relay.close)
    relay.listen(folder)
    relay.send("relay", seconds)
    return {"BENCH_URL": client.environment["BENCH_URL"].replace(str(bench.server.socket_dir), folder)}


def _rate_row(bench, sides, flood):
    runs = bench.size(flood.runs, least=50)

    def rate(client, worker, log):
        log.write_text("")
        client.enqueue_kinds(flood.kinds, runs, 100)
        # The first fifth is warm-up.
        ends = sorted(end for end, _ in workers.read_log(log, runs, worker))[runs // 5 :]
        client.vacuum()
        return (len(ends) - 1) / (ends[-1] - ends[0])

    new, old = bench.alternate(*(partial(rate, *side) for side in sides), rounds=ROUNDS)
    return ratio(flood.what, new, LAST_RELEASE, old, "runs/s", at_least=flood.at_least)


def _capped_row(bench, sides, what, flood):
    runs = bench.size(flood.runs, least=50)

    def rate(client, worker, log):
        log.write_text("")
        client.enqueue_kinds(flood.kinds, runs, 2)
        client.enqueue_capped(10 * runs)
        lines = workers.read_log(log, 1, worker)
        while len(ends := [end for end, sent_at in lines if not sent_at]) < runs:
            lines = workers.read_log(log, len(lines) + runs - len(ends), worker)
        client.cancel_capped()
        client.vacuum()
        first, last = ends[runs // 5], ends[-1]
        return max(sum(first < start < last for start, sent_at in lines if sent_at), 1) / (last - first)

    new, old = bench.alternate(*(partial(rate, *side) for side in sides), rounds=ROUNDS, warm_up=False)
    return ratio(what, new, LAST_RELEASE, old, "runs/s", at_least=1)


def _start_row(bench, sides, what, flood):
    runs, least = (bench.size(flood.runs, least=50), 1) if flood else (0, bench.size(20))

    def waits(client, worker, log):
        log.write_text("")
        if flood:
            # Few tenants, or the wait would be that for a lap of their turns.
            client.enqueue_kinds(flood.kinds, runs, 2)
        sent = 0
        while sent < least or (runs and log.read_text().count("\n") - sent < runs * 0.8):
            time.sleep(0.05)  # the workload's pace
            client.enqueue_quiet("quiet")
            sent += 1
        lines = workers.read_log(log, runs + sent, worker)
        client.vacuum()
        return [1000 * (start - sent_at) for start, sent_at in lines if sent_at]

    rounds = bench.alternate(*(partial(waits, *side) for side in sides), rounds=ROUNDS, warm_up=False)
    new, old = (median(wait for each in side for wait in each) for side in rounds)
    return Row(f"{what}, ms later", new - old, f"{new:.1f} ms", f"{LAST_RELEASE}: {old:.1f} ms", at_most=1)


WORKLOADS = {
    "short": rates,
    "short-distant": partial(rates, delay=DELAY_SECONDS),
    "short-starts": starts,
    "short-neighbours": neighbours,
}
