"""The demo's third act: one tenant's runs crash the worker while five others have runs in it."""

from collections.abc import Iterator

from example_project.demo.engines import SLOTS, Job, site
from example_project.devserver.processes import ChildFailed

CRASHING = "crashing"
QUIET = tuple(f"quiet-{number}" for number in range(1, 6))
SHORT_RUNS = 10
_ROW = "   {:10}{:>8}{:>12}{:>22}{:>18}"


def act(crashes: int, long_seconds: float, server_url: str) -> Iterator[str]:
    """Run the act, and yield each line of its output as soon as it is known."""
    yield (
        f"3. One tenant's {crashes:,} runs each kill their process. {len(QUIET)} others have a run of"
        f" {long_seconds:g} s in that process,\n   and {SHORT_RUNS} short ones each. A run may start twice.\n"
    )
    long = [Job(0, tenant, long_seconds) for tenant in QUIET]
    short = [Job(long_seconds * n / SHORT_RUNS, tenant, 0.05) for n in range(SHORT_RUNS) for tenant in QUIET]
    with site(server_url, SLOTS, purpose="demo_crash", cap=4) as service:
        service.environment = {
            **service.environment,
            "DJANGO_SETTINGS_MODULE": "example_project.demo.settings_crash",
        }
        # Without --preload, each crash would wait for a new interpreter.
        worker = ("tenantfair_worker", "--preload", "--concurrency=16", "--reserve=1", "--drain-timeout=0")
        with service.running(*worker), service.feeding(long + short) as feed:
            service.wait_until("all_started", len(QUIET))
            service.execute("enqueue_crashes", CRASHING, crashes)
            feed.wait()
            service.wait_until("all_ended")
        outcomes = service.rows("outcomes")
    yield _ROW.format("", "runs", "completed", "failed or poisoned", "most starts")
    for *figures, _ in outcomes:
        yield _ROW.format(*figures)
    yield f"\n   The error of a crashing run: {outcomes[0][-1].partition(': ')[2]}."
    if any(completed < runs for tenant, runs, completed, *_ in outcomes if tenant != CRASHING):
        raise ChildFailed("a run of a quiet tenant did not complete")
