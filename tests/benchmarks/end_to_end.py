"""W6: 5,000 runs that do nothing through a worker process with eight places; then single ones, idle.

The floors, and other products if asked for, do the same in each round, one after the other.
"""

from __future__ import annotations

import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import LiteralString

from tests.benchmarks import floor_queue, peers, seeds, site
from tests.benchmarks.bench import Bench
from tests.benchmarks.clients import ClientError
from tests.benchmarks.peer import Peer
from tests.benchmarks.rows import FLOOR, OWN_FLOOR, Row, Target, at_least, at_most, make_row, percentile
from tests.benchmarks.server import Connection, connect
from tests.benchmarks.starts import paced

OURS = "worker"
RUNS, PLACES = 5_000, 8

_SINGLES, _QUICK_SINGLES = 200, 10
_LONGEST_SECONDS = 60
_IDLE_SECONDS = 2


@dataclass(frozen=True, slots=True)
class _Case:
    name: str
    unit: str
    through: str
    target: Target | None = None
    demand: int | None = None
    note: str = ""


_WORKER = "tenantfair_worker"
_CASES = {
    "enqueue": _Case("bulk enqueue of 5,000", "runs/s", "runs.enqueue_many()", at_least(0.5, "own_ratio")),
    "drain": _Case(
        "5,000 drained, 8 places",
        "runs/s",
        _WORKER,
        at_least(2_000, "value"),
        demand=PLACES,
        note="the floors claim and complete eight at a time, and run nothing",
    ),
    "p50": _Case(
        "enqueue to start, idle, p50",
        "ms",
        _WORKER,
        at_most(5),
        demand=1,
        note="the floors insert and notify in one statement; another process is woken and claims",
    ),
    "p99": _Case("enqueue to start, idle, p99", "ms", _WORKER, at_most(15), demand=1),
    "single": _Case("single enqueue, p50", "ms", "runs.enqueue()"),
}


@contextmanager
def worker_process(url: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run one `tenantfair_worker` on `url`; it is drained, or killed, when the block ends."""
    command = [
        sys.executable,
        "-m",
        "django",
        "tenantfair_worker",
        "--no-reload",
        "--verbosity",
        "0",
        *options,
    ]
    environment = os.environ | {"DATABASE_URL": url, "DJANGO_SETTINGS_MODULE": site.SETTINGS}
    process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(15)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def run_w6(bench: Bench) -> None:
    singles = _QUICK_SINGLES if bench.quick else _SINGLES
    others = [peer for peer in peers.find() if peer.has_worker] if bench.peers else []
    rounds = []
    for _ in range(bench.rounds):
        bench.say("W6: a round")
        found = {variant: _floor(bench, variant, singles) for variant in (FLOOR, OWN_FLOOR)}
        found[OURS] = _ours(bench, singles)
        for peer in list(others):
            try:
                found[peer.name] = _theirs(bench, peer, singles)
            except ClientError as error:
                bench.rows.append(peers.failed(peer, "W6", error))
                others.remove(peer)
        rounds.append(found)
    for figure, case in _CASES.items():
        samples = [{name: figures[figure] for name, figures in found.items()} for found in rounds]
        bench.add(*_rows(case, samples, others))


def _rows(case: _Case, samples: Sequence[Mapping[str, float]], others: Sequence[Peer]) -> Iterator[Row]:
    row = partial(make_row, "W6", case.name, samples, unit=case.unit, demand=case.demand)
    yield row(OURS, through=case.through, target=case.target, note=case.note)
    for peer in others:
        pairs = [sample[OURS] / sample[peer.name] for sample in samples]
        lead = f"{statistics.median(pairs):.2f} (pairs {min(pairs):.2f} to {max(pairs):.2f})"
        yield row(peer.name, through=peer.name, note=f"ours to {peer.name}: {lead}")


def _floor(bench: Bench, variant: str, singles: int) -> dict[str, float]:
    with bench.databases.copy(seeds.EMPTY) as name:
        url = bench.databases.url(name)
        enqueue = floor_queue.fill(variant, url, RUNS)
        bench.databases.settle(name)
        call = {"variant": variant, "url": url}
        (drain,) = bench.clients.run(floor_queue.drainer, [{**call, "places": PLACES}])
        calls = [{**call, "number": singles, "listens": listens} for listens in (True, False)]
        starts, enqueues = bench.clients.run(floor_queue.idler, calls)
    return _figures(enqueue, drain, enqueues, starts)


def _ours(bench: Bench, singles: int) -> dict[str, float]:
    with bench.databases.copy(seeds.EMPTY) as name:
        url = bench.databases.url(name)
        site.use(url)
        from tenantfair import runs
        from tests.benchmarks.tasks import started_after, started_at

        wanted = [runs.NewRun(task=started_at, tenant_id="t0") for _ in range(RUNS)]
        start = time.perf_counter()
        runs.enqueue_many(wanted)
        enqueue = RUNS / (time.perf_counter() - start)
        bench.databases.settle(name)
        with worker_process(url, "--concurrency", str(PLACES)), connect(url) as watching:
            _until_finished(watching, RUNS)
            drain = _rate(_results(watching, "started_at"))
            _leave_idle()
            enqueues = paced(lambda now: runs.enqueue(started_after, args=[now], tenant_id="t0"), singles)
            _until_finished(watching, RUNS + singles)
            starts = _results(watching, "started_after")
        site.leave()
    return _figures(enqueue, drain, enqueues, starts)


def _theirs(bench: Bench, peer: Peer, singles: int) -> dict[str, float]:
    with bench.databases.copy("template0") as name, peers.process() as host, peers.process() as worker:
        url = bench.databases.url(name)
        (enqueue,) = host.run(peer.filler, [{"url": url, "runs": RUNS}])
        bench.databases.settle(name)
        started = worker.prepare(peer.worker, [{"url": url, "places": PLACES, "stages": (RUNS, singles)}])
        drain = _rate([start.at for start in started()[0]])
        _leave_idle()
        (enqueues,) = host.run(peer.enqueuer, [{"url": url, "number": singles}])
        starts = [start.at - start.enqueued_at for start in started()[0]]
    return _figures(enqueue, drain, enqueues, starts)


def _leave_idle() -> None:
    """Make the workload's pause after the drain, so that what follows measures waking a worker.

    No barrier: no product tells when it is idle, and all are to have slept equally long.
    """
    time.sleep(_IDLE_SECONDS)


def _rate(starts: Sequence[float]) -> float:
    """Return the runs a second between the first and the last start."""
    return (len(starts) - 1) / (max(starts) - min(starts))


def _figures(enqueue: float, drain: float, singles: list[float], starts: list[float]) -> dict[str, float]:
    return {
        "enqueue": enqueue,
        "drain": drain,
        "single": statistics.median(singles) * 1e3,
        "p50": percentile(starts, 0.5) * 1e3,
        "p99": percentile(starts, 0.99) * 1e3,
    }


def _until_finished(watching: Connection, number: int) -> None:
    deadline = time.monotonic() + _LONGEST_SECONDS
    while _one(watching, "SELECT count(*) FROM tenantfair_run WHERE finished_at IS NOT NULL") < number:
        if time.monotonic() > deadline:
            raise RuntimeError(f"the worker had not finished {number:,} runs after {_LONGEST_SECONDS} s")
        time.sleep(0.2)  # a poll, so that watching takes nothing from what is watched


def _one(watching: Connection, statement: LiteralString) -> int:
    return watching.execute(statement).fetchone()[0]


def _results(watching: Connection, task: str) -> list[float]:
    found = watching.execute(
        "SELECT (result #>> '{}')::float FROM tenantfair_run WHERE task_path = %s AND status = 'completed'",
        [f"tests.benchmarks.tasks.{task}"],
    ).fetchall()
    return [row[0] for row in found]
