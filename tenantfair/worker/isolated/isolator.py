"""Decides for each lease whether it runs in a child process, and keeps the tenants' marks up to date."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from tenantfair import frameworks, metrics
from tenantfair.claim.records import Lease
from tenantfair.core.task_options import options_of
from tenantfair.execution import UnknownTask
from tenantfair.execution.resolve import find_task
from tenantfair.runs import Abandoned, Crashed, Outcome, Released, isolating
from tenantfair.runs.log_facts import run_facts
from tenantfair.worker.config import WorkerConfig, worker_log
from tenantfair.worker.context import Context
from tenantfair.worker.isolated.attempt import IsolatedAttempt, not_launched
from tenantfair.worker.isolated.launcher import Launcher
from tenantfair.worker.leases import HeldLease

# A run is shielded from this start on, if the worker of the one before has died.
_SHIELDED_START: Final = 3


class Isolator:
    """Serves all task threads of a worker. Without a `launcher`, every run stays in its thread."""

    def __init__(self, config: WorkerConfig) -> None:
        self.log = worker_log(config.worker_id)
        self.launcher: Launcher | None = None
        self._shielded_start = min(_SHIELDED_START, config.settings.max_attempts)
        self._shielded: list[HeldLease] = []
        # By path, whether each task that this process has imported asks for isolation.
        self._requests: dict[str, bool] = {}

    def shield(self, leases: Iterable[HeldLease]) -> None:
        """Note the runs that have lost their worker repeatedly.

        A child ends with its worker. So while such a run is here, no other starts where it could end that.
        """
        for held in leases:
            if held.lease.work_class == "expired" and held.lease.attempt >= self._shielded_start:
                self._shielded.append(held)

    def wants(self, lease: Lease) -> bool:
        """Return whether `lease` is to run in a child. It imports no task that may have harmed a process."""
        return not lease.is_late and (self.distrusts(lease) or self.is_requested(lease))

    def is_requested(self, lease: Lease) -> bool:
        """Return whether the task asks for a child and can have one. It imports the task."""
        if (framework := frameworks.owner(lease.task_path)) is not None:
            return self.launcher is not None and framework.wants_isolation(lease.args, lease.state)
        if (is_requested := self._requests.get(lease.task_path)) is None:
            return self._read_request(lease)
        return is_requested

    def distrusts(self, lease: Lease) -> bool:
        """Return whether `lease` is to run in a child whatever its task asks for."""
        return self.launcher is not None and (
            isolating.is_restart(lease) or isolating.mark_of(lease) is not None or self._is_shielding()
        )

    def run(self, held: HeldLease, context: Context) -> Outcome:
        """Make the attempt in a child, and return its outcome."""
        assert self.launcher is not None  # noqa: S101 - `wants()` has said so
        lease = held.lease
        metrics.increment("tenantfair_worker_events_total", event="isolated")
        context.leases.note_absent(held)
        try:
            fork = self.launcher.fork(None if self._is_known_to_ask(lease) else _owner(lease, context))
        except OSError as error:
            return not_launched(held, context, str(error))
        attempt = IsolatedAttempt(held, context, fork)
        outcome = attempt.run()
        if isinstance(outcome, Crashed):
            held.harm = "crashed"
        elif attempt.has_timed_out:
            # A task that asks for isolation is expected to need it, and never blocks a thread.
            held.harm = None if self._is_known_to_ask(lease) else "blocked"
        elif not isinstance(outcome, Abandoned | Released) and isolating.can_clear(lease):
            context.marks.clear(lease)
        return outcome

    def close(self) -> None:
        """End the launcher and its children."""
        if self.launcher is not None:
            self.launcher.close()

    def _is_known_to_ask(self, lease: Lease) -> bool:
        """Return whether the task asks for a child, as far as that is known without importing it."""
        is_known = lease.task_path in self._requests or frameworks.is_foreign(lease.task_path)
        return is_known and self.is_requested(lease)

    def _is_shielding(self) -> bool:
        for held in self._shielded[:]:
            if not held.ended:
                return True
            with suppress(ValueError):  # another thread has removed it
                self._shielded.remove(held)
        return False

    def _read_request(self, lease: Lease) -> bool:
        try:
            is_requested = options_of(find_task(lease.task_path)).isolated
        except UnknownTask:
            return False
        if is_requested and self.launcher is None:
            is_requested = False
            message = "%s runs in a thread: only a worker that is started as a command isolates runs"
            self.log.warning("isolation_unavailable", message, lease.task_path, **run_facts(lease))
        self._requests[lease.task_path] = is_requested
        return is_requested


def _owner(lease: Lease, context: Context) -> str:
    """Return what the attempts in one process have in common: their tenant, or without one their task."""
    return repr([context.config.using, lease.tenant_id or [lease.task_path]])
