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
# The release with the fastest empty tasks, and the settings of its README.
FASTEST_EMPTY = "0.10.0", {"DEFAULTS": "0.9"}


class Flood(NamedTuple):
    """`runs` that take about a second, of the adapter's `KINDS` at random."""

    what: str
    kinds: tuple
    runs: int
    at_least: float = 0.97


ONE_QUERY = Flood("one-query tasks", ("one query",), 1200, 1.35)
EMPTY = Flood("empty tasks", ("empty",), 3000, 1)
OTHERS = (
    Flood("sleeps of 5 ms", ("5 ms",), 1200),
    Flood("sleeps of 100 ms", ("100 ms",), 170),
    Flood("ten-query tasks", ("ten queries",), 250),
    Flood("a mix of all", ("empty", "one query", "5 ms", "100 ms", "ten queries"), 600),
)
IN_POOL = Flood("one-query tasks in the process pool", ("one query",), 600)
POOL = (workers.POOL_SLOTS, "--pool=processes")


def rates(bench, *, delay=0):
    with _sides(bench, None, delay=delay) as sides:
        for flood in (ONE_QUERY, *OTHERS):
            yield _rate_row(bench, sides, flood)
    with _sides(bench, *POOL, delay=delay) as sides:
        yield _rate_row(bench, sides, IN_POOL)


def empty(bench):
    release, settings = FASTEST_EMPTY
    with _sides(bench, None, older=bench.quick_start(released=release, **settings)) as sides:
        yield _rate_row(bench, sides, EMPTY, release)


def starts(bench):
    with _sides(bench, None) as sides:
        yield _start_row(bench, sides, "a lone run", None)
        for flood in (ONE_QUERY, EMPTY, *OTHERS):
            yield _start_row(bench, sides, f"a quiet tenant's beside {flood.what}", flood)
    with _sides(bench, *POOL) as sides:
        yield _start_row(bench, sides, f"a quiet tenant's beside {IN_POOL.what}", IN_POOL)


@contextmanager
def _sides(bench, *arguments, delay=0, older=None):
    """Yield the client, the worker and its log, for the working tree and for a release."""
    with bench.scope():
        sides = []
        for client in (bench.quick_start(), older or bench.quick_start(released=True)):
            distant = _behind_relay(bench, client, delay) if delay else {}
            worker, log = bench.cleanup.enter_context(
                workers.running_worker(bench, client, *arguments, **distant)
            )
            sides.append((client, worker, log))
        for client, worker, log in sides:
            if arguments != POOL:  # it has no reserve's process
                workers.wait_until_whole(client, worker)
            client.enqueue_quiet("first")
            workers.read_log(log, 1, worker)
        yield sides


def _behind_relay(bench, client, seconds):
    """Return the variables with which a worker reaches the database of `client` across a delay."""
    folder = bench.cleanup.enter_context(tempfile.TemporaryDirectory())
    relay = Client([*client.command[:-1], "relay"], client.environment)
    bench.cleanup.callback(relay.close)
    relay.listen(folder)
    relay.send("relay", seconds)
    return {"BENCH_URL": client.environment["BENCH_URL"].replace(str(bench.server.socket_dir), folder)}


def _rate_row(bench, sides, flood, release=LAST_RELEASE):
    runs = bench.size(flood.runs, least=50)

    def rate(client, worker, log):
        log.write_text("")
        client.enqueue_kinds(flood.kinds, runs, 100)
        # The first fifth is warm-up.
        ends = sorted(end for end, _ in workers.read_log(log, runs, worker))[runs // 5 :]
        client.vacuum()
        return (len(ends) - 1) / (ends[-1] - ends[0])

    new, old = bench.alternate(*(partial(rate, *side) for side in sides), rounds=ROUNDS)
    return ratio(flood.what, new, release, old, "runs/s", at_least=flood.at_least)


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
    "short-empty": empty,
    "short-starts": starts,
}
