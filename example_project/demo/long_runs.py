"""The demo's second act: one tenant with long runs beside nine with short ones, and the same tenant alone."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack

from example_project.demo.certificate import Verdicts
from example_project.demo.engines import FIFO, SLOTS, STARTS, Job, Ran, site
from example_project.demo.figures import jain
from example_project.devserver.processes import ChildFailed

THREADS = 16
# A long run takes as long as this many short ones.
RATIO = 40
# The act lasts as long as this many long runs, one after another.
WAVES = 2
LONG = "long"
SHORT = tuple(f"short-{number}" for number in range(1, 10))
_ROW = "   {:8}{:>28}{:>24}{:>18}"


def act(long_seconds: float, server_url: str, verdicts: Verdicts) -> Iterator[str]:
    """Run the act, and yield each line of its output as soon as it is known."""
    window = WAVES * long_seconds
    yield (
        f"2. One tenant's runs take {long_seconds:g} s, those of {len(SHORT)} others"
        f" {long_seconds / RATIO:g} s. All have a backlog.\n"
        f"   {THREADS} threads, no cap, no reserve. Shares of the worker-seconds in {window:g} s:\n"
    )
    yield _ROW.format("", "the tenant with long runs", "each of the others", "equal = 1.00")
    starts, slots, alone, unlimited = _run(long_seconds, server_url, verdicts)
    for engine, jobs in ((STARTS, starts), (SLOTS, slots)):
        share = shares(jobs, window)
        others = [share[tenant] for tenant in SHORT]
        yield _ROW.format(
            engine.name,
            f"{share[LONG]:.1%}",
            f"{min(others):.1%} to {max(others):.1%}",
            f"{jain(share.values()):.2f}",
        )
    borrowing, fifo = _drain_seconds(alone), _drain_seconds(unlimited)
    yield (
        f"\n   Alone, that tenant drains {len(alone)} runs in {borrowing:.1f} s under slots,"
        f" {borrowing / fifo:.2f} times the {fifo:.1f} s under FIFO."
    )


def shares(jobs: Sequence[Ran], window: float) -> dict[str, float]:
    """Return each tenant's share of the worker-seconds in the `window` seconds after the first start."""
    end = min(job.started for job in jobs) + window
    seconds = dict.fromkeys((LONG, *SHORT), 0.0)
    for job in jobs:
        seconds[job.user] += max(min(job.finished or end, end) - job.started, 0)
    total = sum(seconds.values())
    return {tenant: used / total for tenant, used in seconds.items()}


def _run(long_seconds: float, server_url: str, verdicts: Verdicts) -> list[list[Ran]]:
    """Return the jobs of four sites: all tenants under starts and slots, one alone under slots and FIFO.

    The tasks only sleep, so the four run at the same time, and any other load on the machine affects all.
    """
    window = WAVES * long_seconds
    alone = [Job(0, LONG, long_seconds)] * (THREADS * WAVES)
    # No backlog can run out within the window, even if the short runs get every thread.
    rounds = THREADS * WAVES * RATIO // len(SHORT) + 1
    together = alone * 2 + [Job(0, tenant, long_seconds / RATIO) for tenant in SHORT] * rounds
    with ExitStack() as stack:
        shared = [stack.enter_context(site(server_url, each, purpose="demo")) for each in (STARTS, SLOTS)]
        lone = [stack.enter_context(site(server_url, each, purpose="demo_alone")) for each in (SLOTS, FIFO)]
        for service in shared + lone:
            stack.enter_context(service.working(processes=1, threads=THREADS, reserve=0))
        for service in shared:
            stack.enter_context(verdicts.recording(service))
        feeds = [stack.enter_context(service.feeding(together)) for service in shared]
        feeds += [stack.enter_context(service.feeding(alone)) for service in lone]
        for feed in feeds:
            feed.wait()
        for service in shared:
            service.wait_until("jobs_ran_for", window, seconds=window)
        for service in lone:
            service.wait_until("all_finished", seconds=window)
        return [service.jobs() for service in shared + lone]


def _drain_seconds(jobs: Sequence[Ran]) -> float:
    if not all(job.completed for job in jobs):
        raise ChildFailed("a run of the lone tenant did not complete")
    return max(job.finished for job in jobs) - min(job.enqueued for job in jobs)
