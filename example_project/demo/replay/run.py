"""One replay: the jobs of a log at compressed times, with a real worker for each engine."""

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from example_project.demo.certificate import Verdicts
from example_project.demo.engines import QUICK_START, Engine, Job, site
from example_project.demo.replay.swf import Log
from example_project.demo.replay.waits import Waited
from example_project.devserver.processes import ChildFailed


@dataclass(frozen=True)
class Pace:
    """How a log is replayed.

    `compression` divides the submit times alone, which changes the load. `speed` then divides all times.
    """

    compression: float
    speed: float
    threads: int
    cap: int | None

    def schedule(self, log: Log) -> list[Job]:
        """Return the log's jobs in seconds of the replay."""
        first = log.jobs[0].submit
        return [
            Job((job.submit - first) / self.compression / self.speed, job.user, job.run / self.speed)
            for job in log.jobs
        ]


def replay(
    engines: Sequence[Engine], jobs: Sequence[Job], pace: Pace, server_url: str, verdicts: Verdicts
) -> dict[str, list[Waited]]:
    """Run `jobs` under all engines at the same time, and return the waits by the engine's name.

    In the same total time, engines that run side by side can go slower than engines that take turns. That
    makes the worker's overhead a smaller part of each job.
    """
    with ExitStack() as stack:
        sites = [
            stack.enter_context(site(server_url, each, purpose="replay", cap=pace.cap)) for each in engines
        ]
        for service in sites:
            reserve = None if service.engine == QUICK_START else 0
            stack.enter_context(service.working(processes=1, threads=pace.threads, reserve=reserve))
        for service in sites:
            stack.enter_context(verdicts.recording(service))
        for feed in [stack.enter_context(service.feeding(jobs)) for service in sites]:
            feed.wait()
        waits = {}
        for service in sites:
            service.wait_until("all_finished", seconds=sum(job.seconds for job in jobs))
            name, completed = service.engine.name, [job for job in service.jobs() if job.completed]
            if len(completed) != len(jobs):
                raise ChildFailed(f"{len(completed):,} of {len(jobs):,} jobs completed under {name}")
            waits[name] = [Waited(job.user, job.started - job.enqueued) for job in completed]
        return waits
