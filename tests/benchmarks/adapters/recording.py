"""A tenantfair worker in this process, with and without its reports."""

from contextlib import ExitStack
from unittest.mock import patch

from tests.benchmarks.adapters import timed, vacuum
from tests.benchmarks.adapters.ours import enqueue_backlog, install  # noqa: F401

_RECORDING = ("activity.ActivityLog.started", "activity.ActivityLog.settled", "reporter.Reporter.start")


def time_drain(runs, slots, records):
    """Drain a backlog of no-op runs, from the worker's start to its exit."""
    from tenantfair import monitoring
    from tenantfair.worker import Worker

    def recorded():
        return sum(point.completed for point in monitoring.series("day"))

    enqueue_backlog(runs)
    vacuum()
    before = recorded()
    with ExitStack() as stack:
        for target in () if records else _RECORDING:
            stack.enter_context(patch(f"tenantfair.worker.{target}", lambda *_, **__: None))
        milliseconds, _ = timed(Worker(concurrency=slots, until_idle=True, listen=False).run)
    assert recorded() - before == (runs if records else 0)
    return milliseconds
