"""Decides for each lease whether it runs in a task process, and keeps the tenants' marks up to date."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from contextlib import suppress
from functools import partial
from typing import Final

from tenantfair import frameworks, metrics
from tenantfair.claim.records import Lease
from tenantfair.core.task_options import options_of
from tenantfair.core.task_paths import UnknownTask, find_task
from tenantfair.exceptions import ConfigurationError
from tenantfair.runs import Abandoned, Crashed, Outcome, Released
from tenantfair.runs.attempts import isolating
from tenantfair.runs.notifying import hooks
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.tenants import run_tenant
from tenantfair.worker.config import WorkerConfig, worker_log
from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.task_processes.attempt import ProcessAttempt
from tenantfair.worker.task_processes.launcher import Launcher
from tenantfair.worker.task_processes.messages import Declined, Setup
from tenantfair.worker.task_processes.pool import SHARED, SINGLE_USE, ProcessPool
from tenantfair.worker.thread_pool import ThreadPool

# A run is shielded from this start on, if the worker of the one before has died.
_SHIELDED_START: Final = 3


class Isolator:
    """Serves all task threads of a worker. Without a launcher, every run stays in its thread."""

    def __init__(self, config: WorkerConfig) -> None:
        self.log = worker_log(config.worker_id)
        self._config, self._is_pool = config, config.pool == "processes"
        self._pool: ProcessPool | None = None
        self._shielded_start = min(_SHIELDED_START, config.settings.max_attempts)
        self._shielded: list[HeldLease] = []
        # By path, whether a task has `isolated=True`, as far as that is known.
        self._requests: dict[str, bool] = {}

    def use(self, launcher: Launcher, threads: ThreadPool | None = None) -> None:
        """Let runs execute in the processes that `launcher` starts. A pool's `threads` each need one."""
        config, is_pool = self._config, self._is_pool
        setup = Setup(config.worker_id, config.concurrency, config.queues, config.has_several, is_pool)
        setup = setup._replace(max_tasks=config.process_max_tasks, max_rss=config.max_rss)
        self._pool = ProcessPool(launcher, setup, config.concurrency if is_pool else 0)
        if is_pool and threads:
            self._pool.on_missing = threads.withhold
            threads.withhold(config.concurrency)

    @property
    def is_broken(self) -> bool:
        """Whether every run needs a task process, and none can be had."""
        return self._pool is not None and self._pool.is_broken

    @property
    def fatal(self) -> ConfigurationError | None:
        """The error that ends the worker, if that has been so from its start."""
        error = self._pool.fatal if self._pool else None
        return ConfigurationError(f"no task process can be started: {error}") if error else None

    def shield(self, leases: Iterable[HeldLease]) -> None:
        """Note the runs that have lost their worker repeatedly.

        A task process ends with its worker. So while one of the former is here, no run starts in a thread.
        """
        for held in leases:
            if held.lease.work_class == "expired" and held.lease.attempt >= self._shielded_start:
                self._shielded.append(held)

    def wants(self, lease: Lease) -> bool:
        """Return whether `lease` is to run in a task process. It imports no task that may have done harm."""
        if self._is_pool:
            if self._config.reloads:
                self.is_requested(lease)  # Django watches only the modules that this process has imported
            return not lease.is_late
        # Asked again after the import, during which a shielded run may have arrived.
        return not lease.is_late and (
            self.distrusts(lease) or self.is_requested(lease) or self.distrusts(lease)
        )

    def is_requested(self, lease: Lease) -> bool:
        """Return whether the task asks for a task process and can have one. It imports the task."""
        if (framework := frameworks.owner(lease.task_path)) is not None:
            return self._pool is not None and framework.wants_isolation(lease.args, lease.state)
        if (is_requested := self._requests.get(lease.task_path)) is None:
            return self._read_request(lease)
        return is_requested

    def distrusts(self, lease: Lease) -> bool:
        """Return whether `lease` is to run in a task process whatever its task asks for."""
        return self._pool is not None and (
            isolating.is_restart(lease) or isolating.mark_of(lease) is not None or self._is_shielding()
        )

    def run(self, held: HeldLease, context: Context, generation: int) -> Outcome:
        """Make the attempt in a task process, and return its outcome. See `Order` for `generation`."""
        assert self._pool is not None  # noqa: S101 - `wants()` has said so
        pool, lease, monitor = self._pool, held.lease, held.monitor
        if not self._is_pool:
            metrics.increment("tenantfair_worker_events_total", event="isolated")
        held.kill_child = lambda: None
        context.leases.note_absent(held)
        if (framework := frameworks.owner(lease.task_path)) is not None:
            with hooks.reporting(partial(run_facts, lease)), run_tenant(lease.tenant_id):
                framework.on_delegated(lease.args, lease.state, lease.attempt)

        def gives_up() -> bool:
            return monitor.draining.is_set() or monitor.lost.is_set() or monitor.control.is_abandoned

        while True:
            owner = self._owner(lease, context)
            try:
                if (process := pool.acquire(owner, gives_up)) is None:
                    return Released(lease, started=False)
            except OSError as error:
                if self._is_pool and owner == SHARED:  # this worker claims it again only with a process
                    return Released(lease, started=False)
                return _not_launched(lease, context, error)
            attempt = ProcessAttempt(held, context, process)
            if (outcome := attempt.run(pool, generation)) is Declined.NEEDS_OWN_PROCESS:
                self._requests[lease.task_path] = True
            elif outcome is Declined.CODE_HAS_CHANGED:
                pool.launcher.stop_fork_server()
            else:
                break
        if isinstance(outcome, Crashed):
            held.harm = "crashed"
        elif attempt.has_timed_out:
            # A task that asks for a process is expected to need it, and never blocks a thread.
            has_asked = process.owner == SINGLE_USE or (process.owner == SHARED and not self._is_pool)
            held.harm = None if has_asked else "blocked"
        elif not isinstance(outcome, Abandoned | Released) and isolating.can_clear(lease):
            context.marks.clear(lease)
        if held.harm and process.owner == SHARED and self.distrusts(lease):
            # The run keeps its slot meanwhile, so its tenant's share limits the processes that it wastes.
            pool.wait_for_replacements(gives_up)
        return outcome

    def tend(self, *, is_draining: bool) -> None:
        """Look after the task processes. Call it about once a second."""
        if self._pool is not None:
            self._pool.tend(is_draining=is_draining)

    def close(self) -> None:
        if self._pool is not None:
            self._pool.close()

    def _owner(self, lease: Lease, context: Context) -> Hashable:
        """Return what the attempts in the process for `lease` have in common."""
        if self._requests.get(lease.task_path):
            return SINGLE_USE
        if self._is_pool or (frameworks.is_foreign(lease.task_path) and self.is_requested(lease)):
            return SHARED
        # Tenantless runs have only their task in common.
        return context.config.using, lease.tenant_id or (lease.task_path,)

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
        if is_requested and self._pool is None:
            is_requested = False
            message = "%s runs in a thread: only a worker that is started as a command isolates runs"
            self.log.warning("isolation_unavailable", message, lease.task_path, **run_facts(lease))
        self._requests[lease.task_path] = is_requested
        return is_requested


def _not_launched(lease: Lease, context: Context, error: OSError) -> Outcome:
    """Return the outcome of a run for which no process can be had. Another worker may have one."""
    metrics.increment("tenantfair_worker_events_total", event="launch_error")
    reason = f"no process could be started for it: {error}"
    context.log.error("launch_failed", "Run %s: %s", lease.run_id, reason, **run_facts(lease))
    return Abandoned(lease, reason, "builtins.OSError")
