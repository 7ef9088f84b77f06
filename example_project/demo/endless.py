"""The demo's fourth act: quiet tenants beside several whose runs never end, with and without the reserve."""

from collections.abc import Iterator
from contextlib import ExitStack
from statistics import median

from example_project.demo.engines import CAP, SLOTS, THREADS, Job, Site, site
from tenantfair.utils.quantities import HOUR

# The quick start's reserve, and as many hanging tenants as it allows for.
RESERVE = 3
ENDLESS_TENANTS, ENDLESS_RUNS = RESERVE, THREADS
QUIET_TENANTS, QUIET_RUNS = 5, 20
_ROW = "   {:12}{:>16}{:>22}{:>16}{:>16}"


def act(long_seconds: float, server_url: str) -> Iterator[str]:
    """Run the act, and yield each line of its output as soon as it is known."""
    window = 2 * long_seconds
    gap = window / QUIET_RUNS
    yield (
        f"4. Each of {ENDLESS_TENANTS} tenants has {ENDLESS_RUNS} runs that never end. Then {QUIET_TENANTS}"
        f" quiet ones enqueue {QUIET_RUNS} short runs in {window:g} s.\n"
        f"   {THREADS} threads, slots, a cap of {CAP}.\n"
    )
    yield _ROW.format("", "their threads", "quiet runs started", "median wait", "longest wait")
    # One after another is the worst case: the first tenant borrows all that it can.
    arrivals = [n * long_seconds / (2 * ENDLESS_TENANTS) for n in range(ENDLESS_TENANTS)]
    jobs = [Job(at, f"endless-{n}", HOUR) for n, at in enumerate(arrivals) for _ in range(ENDLESS_RUNS)]
    jobs += [Job(long_seconds + n * gap, f"quiet-{n % QUIET_TENANTS}", gap / 4) for n in range(QUIET_RUNS)]
    with ExitStack() as stack:
        without, reserving = (
            stack.enter_context(site(server_url, SLOTS, purpose=purpose, cap=CAP))
            for purpose in ("demo_full", "demo_reserve")
        )
        stack.enter_context(without.working(processes=1, threads=THREADS, reserve=0))
        stack.enter_context(reserving.working(processes=1, threads=THREADS, reserve=RESERVE))
        for feed in [stack.enter_context(service.feeding(jobs)) for service in (without, reserving)]:
            feed.wait()
        reserving.wait_until("jobs_completed", QUIET_RUNS)
        rows = [_row("--reserve 0", without), _row(f"--reserve {RESERVE}", reserving)]
    yield from rows


def _row(name: str, service: Site) -> str:
    started, waits = zip(*service.rows("quiet_waits"), strict=True)
    held = sum(job.user.startswith("endless") for job in service.jobs())
    seconds = [f"{'' if all(started) else 'over '}{wait:.2f} s" for wait in (median(waits), max(waits))]
    return _ROW.format(name, f"{held} of {THREADS}", f"{sum(started)} of {len(started)}", *seconds)
