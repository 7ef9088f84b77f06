"""Replays parts of three public job logs with the README's settings, beside FIFO with as many threads."""

import os
import time
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

from example_project.demo.replay.run import Pace
from example_project.demo.replay.swf import Log, read_log
from example_project.demo.replay.waits import Waited, by_work, figures
from tests.benchmarks import workers
from tests.benchmarks.fairness import THREADS
from tests.benchmarks.harness import NotRun
from tests.benchmarks.report import ratio

FOLDER_VARIABLE = "TENANTFAIR_LOGS"


class Part(NamedTuple):
    """The `jobs` jobs after a log's first `skipped`. Jobs without a run time are not counted."""

    name: str
    file: str
    skipped: int
    jobs: int


class Case(NamedTuple):
    """A part at one load, with the highest ratios to FIFO for a run's mean wait and a tenant's."""

    part: Part
    load: float
    run_target: float | None = None
    tenant_target: float | None = None


NASA = Part("NASA", "NASA-iPSC-1993-3.1-cln.swf.gz", 0, 3000)
GENTD = Part("GenTD26", "GenTD26-requests.swf.gz", 10_000, 2500)
GRID = [Part(f"wagap, {jobs:,} jobs", "wagap-2013-first-3000.swf.gz", 0, jobs) for jobs in (1800, 3000)]
# GenTD26 has the higher peaks, so its runs begin to wait at a lower load.
LIGHT = Case(NASA, 0.5, 2.5, 1), Case(GENTD, 0.25)
HEAVY = Case(NASA, 0.8), Case(GENTD, 0.5, 1.1, 0.4)
OF_GRID = [Case(part, 0.5) for part in GRID]


def compare(bench, cases):
    """Yield each case's rows. The jobs only sleep, so all sides of all cases run at the same time."""
    folder = os.environ.get(FOLDER_VARIABLE)
    if missing := [part.file for part, *_ in cases if not (folder and Path(folder, part.file).is_file())]:
        raise NotRun(f"needs {' and '.join(missing)} in the folder that {FOLDER_VARIABLE} names")
    schedules = [
        schedule(read_log(Path(folder, part.file)), part.skipped, bench.size(part.jobs, least=20), load)
        for part, load, *_ in cases
    ]
    bench.autovacuum()
    pairs = [[_Side(bench, jobs, is_fifo=is_fifo) for is_fifo in (False, True)] for jobs in schedules]
    began = time.time() + 1
    for pair in pairs:
        for side in pair:
            side.start(began)
    for case, pair in zip(cases, pairs, strict=True):
        ours, fifo = (side.result() for side in pair)
        what = f"{case.part.name} at {case.load:.0%}: mean wait of"
        yield ratio(f"{what} a run", [ours.mean], "FIFO", [fifo.mean], "s", at_most=case.run_target)
        yield ratio(
            f"{what} a tenant", [ours.mean_user], "FIFO", [fifo.mean_user], "s", at_most=case.tenant_target
        )


def schedule(log, skipped, jobs, load):
    """Return jobs of `log` that last a second on average, and need the share `load` of the threads' time."""
    part = Log([job for job in log.jobs if job.run][skipped : skipped + jobs])
    if len(part.jobs) < jobs:
        raise NotRun(f"needs a log with {skipped + jobs:,} jobs")
    return Pace(load / part.load(THREADS), fmean(job.run for job in part.jobs), THREADS, None).schedule(part)


class _Side:
    """A worker that is ready, and the client that will enqueue its jobs."""

    def __init__(self, bench, jobs, *, is_fifo):
        self.jobs, self.is_fifo, self.arrivals = jobs, is_fifo, {}
        self.client = bench.quick_start(**({"TENANT_MODE": "none", "ENGINE": "fifo"} if is_fifo else {}))
        running = workers.running_worker(bench, self.client, THREADS, "--drain-timeout=0")
        self.worker, self.log = bench.cleanup.enter_context(running)
        if is_fifo:
            self.client.enqueue_at([(time.time(), None, 0)])
            workers.read_log(self.log, 1, self.worker)
            self.log.write_text("")
        else:
            workers.wait_until_ready(self.client, self.worker, self.log, "enqueue_quiet")

    def start(self, began):
        # A task logs only times, so a microsecond tells jobs apart that arrive together.
        self.arrivals = {began + job.at + number / 1e6: job for number, job in enumerate(self.jobs)}
        jobs = [(at, None if self.is_fifo else job.user, job.seconds) for at, job in self.arrivals.items()]
        self.client.send("enqueue_at", jobs)

    def result(self):
        self.client.receive()
        starts = workers.read_log(self.log, len(self.jobs), self.worker)
        waits = [Waited(self.arrivals[at].user, start - at) for start, at in starts]
        return figures(waits, by_work(self.jobs))
