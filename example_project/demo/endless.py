"""The demo's fourth act: quiet tenants beside one whose runs never end, with and without the reserve."""

from collections.abc import Iterator
from contextlib import ExitStack
from statistics import median

from example_project.demo.engines import SLOTS, Job, Site, site
from tenantfair.quantities import HOUR

# The settings of the quick start.
THREADS, CAP = 10, 100
ENDLESS_RUNS, QUIET_TENANTS, QUIET_RUNS = 30, 5, 20
_ROW = "   {:12}{:>16}{:>22}{:>16}{:>16}"


def act(long_seconds: float, server_url: str) -> Iterator[str]:
    """Run the act, and yield each line of its output as soon as it is known."""
    window = 2 * long_seconds
    gap = window / QUIET_RUNS
    yield (
        f"4. One tenant's {ENDLESS_RUNS} runs never end. Then {QUIET_TENANTS} quiet ones enqueue"
        f" {QUIET_RUNS} short runs in {window:g} s.\n   {THREADS} threads, slots, a cap of {CAP}.\n"
    )
    yield _ROW.format("", "its threads", "quiet runs started", "median wait", "longest wait")
    jobs = [Job(0, "endless", HOUR)] * ENDLESS_RUNS
    jobs += [Job(long_seconds + n * gap, f"quiet-{n % QUIET_TENANTS}", gap / 4) for n in range(QUIET_RUNS)]
    with ExitStack() as stack:
        without, default = (
            stack.enter_context(site(server_url, SLOTS, purpose=purpose, cap=CAP))
            for purpose in ("demo_full", "demo_reserve")
        )
        stack.enter_context(without.working(processes=1, threads=THREADS, reserve=0))
        stack.enter_context(default.working(processes=1, threads=THREADS))
        for feed in [stack.enter_context(service.feeding(jobs)) for service in (without, default)]:
            feed.wait()
        default.wait_until("jobs_completed", QUIET_RUNS)
        rows = [_row("--reserve 0", without), _row("the default", default)]
    yield from rows


def _row(name: str, service: Site) -> str:
    started, waits = zip(*service.rows("quiet_waits"), strict=True)
    held = sum(job.user == "endless" for job in service.jobs())
    seconds = [f"{'' if all(started) else 'over '}{wait:.2f} s" for wait in (median(waits), max(waits))]
    return _ROW.format(name, f"{held} of {THREADS}", f"{sum(started)} of {len(started)}", *seconds)
