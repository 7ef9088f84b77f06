"""Runs functions of a test as overlapping attempts, and stops them as a worker does."""

from __future__ import annotations

import threading

from tenantfair.execution import leftovers
from tenantfair.runs import Completed
from tests.execution.steps import lease_for, step
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import ExecutorRig, hold


def wait(event: threading.Event) -> None:
    assert event.wait(LONGEST_WAIT_SECONDS)


class Attempts:
    """An executor. The test must let its attempts end one at a time."""

    def __init__(self) -> None:
        self._rig = ExecutorRig()

    def start(self, function, *, through=step, tenant_id="acme"):
        held = hold(self._rig.context, lease_for(function, through=through, tenant_id=tenant_id))
        self._rig.executor.launch(held, self._rig)
        return held

    def outcome(self):
        return self._rig.next_outcome()

    def result(self):
        outcome = self.outcome()
        assert isinstance(outcome, Completed), getattr(outcome, "error", {}).get("traceback", outcome)
        return outcome.result

    def run(self, function, **options):
        self.start(function, **options)
        return self.result()

    def stop(self, held):
        """Cancel an attempt, and return its outcome."""
        control = held.monitor.control
        held.monitor.lost.set()
        control.ask()
        stop_leftovers = leftovers.stopper(control)
        control.interrupt()
        stop_leftovers()
        return self.outcome()

    def close(self) -> None:
        assert self._rig.executor.stop(LONGEST_WAIT_SECONDS)
