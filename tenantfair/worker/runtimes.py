"""The databases of one worker: a runtime for each, and what holds for all of them (decision 0045)."""

from __future__ import annotations

import math
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from tenantfair import databases, metrics
from tenantfair.exceptions import DatabasesUnavailable
from tenantfair.metrics.exposition import LocalCollector
from tenantfair.runs import Outcome, Released
from tenantfair.worker.boot import Boot
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.executor import Executor
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.process.metrics_server import MetricsServer, open_server
from tenantfair.worker.runtime import Runtime
from tenantfair.worker.shared import Shared
from tenantfair.worker.threads import ThreadPool

_CLOSING_SECONDS: Final = 5.0
# A worker that ends by itself waits this long for one of several databases that it cannot use.
_AWAY_SECONDS: Final = 10.0


class Runtimes:
    """Serves each database from the moment it is ready, and stops all of them together.

    `on_change` is called, from any thread, when the main thread should look at this object again.
    """

    def __init__(
        self,
        config: WorkerConfig,
        *,
        on_change: Callable[[], None],
        report: Callable[..., None],
        on_drain_request: Callable[[], None],
    ) -> None:
        self._config = config
        self._on_change = on_change
        self.boots = {alias: Boot(replace(config, using=alias), on_change) for alias in config.aliases}
        # Replaced whole, because other threads iterate over it.
        self.running: dict[str, Runtime] = {}
        self.threads = ThreadPool(config.concurrency, config.max_tasks)
        self._executor = Executor(
            worker_id=config.worker_id,
            on_outcome=self._conclude,
            recoveries=lambda: sum(runtime.availability.recoveries for runtime in self.running.values()),
            naming_database=config.naming_database,
        )
        has_watchdogs = config.has_several and config.owns_process
        self.shared = Shared(
            threads=self.threads,
            executor=self._executor,
            report=report,
            is_busy=self._is_busy,
            on_idle=self._note_idle,
            on_unfit=self._stop_if_all_unfit,
            on_stuck=self.retire,
            on_ended=on_change,
            on_drain_request=on_drain_request,
            ending_file=tempfile.TemporaryFile() if has_watchdogs else None,  # noqa: SIM115 - see finish()
        )
        # Set once no database fits the settings or the code.
        self.fatal: BaseException | None = None
        # Set when the worker has ended for lack of work, without having served every database.
        self.incomplete: BaseException | None = None
        # Since when the process is meant to end, whatever its tasks do.
        self.retiring_since: float | None = None
        self._is_stopped = self._is_draining = False
        self._lock = threading.Lock()
        self._idle_at: dict[str, float] = {}
        self._forwarded_at = -math.inf
        self._healthy_at: dict[str, float] = {}
        self._metrics_server: MetricsServer | None = None

    def boot(self) -> None:
        """Begin to prepare all databases, each in a thread."""
        for alias, boot in self.boots.items():
            self._healthy_at[alias] = time.monotonic()
            boot.start()

    def start_ready(self) -> list[str]:
        """Start to serve the databases that have become ready, and return their aliases."""
        self._stop_if_all_unfit()
        ready = [alias for alias, boot in self.boots.items() if boot.is_ready and alias not in self.running]
        if ready and not self.running:
            config = self._config
            self._metrics_server = open_server(config.metrics_address, LocalCollector(), config.aliases)
            metrics.connect()
            metrics.increment("tenantfair_worker_events_total", event="started")
        for alias in ready:
            boot = self.boots[alias]
            runtime = Runtime(boot.config, boot.connections, self.shared, prepare=boot.prepare)
            self.running = self.running | {alias: runtime}
            if self._is_stopped:
                runtime.dispatcher.stop()
            runtime.start()
        return ready

    def look(self) -> None:
        """Restart watchdogs that have died, and note which databases are healthy."""
        for alias, runtime in self.running.items():
            runtime.check_watchdog()
            if runtime.healthy:
                self._healthy_at[alias] = time.monotonic()
        if self._config.until_idle and self._config.has_several:
            self._stop_if_all_idle()

    @property
    def healthy(self) -> bool:
        """Whether at least one database is served. A restart would not bring the others back."""
        return not self.failed and any(runtime.healthy for runtime in self.running.values())

    @property
    def failed(self) -> bool:
        """Whether a service thread has died, so that the worker must exit."""
        return any(runtime.failed for runtime in self.running.values())

    @property
    def stopping(self) -> bool:
        """Whether the worker claims no more."""
        return self._is_stopped or (bool(self.running) and self.threads.tasks_left == 0)

    @property
    def is_held_up(self) -> bool:
        """Whether all tasks ended long ago, and only databases that are away keep the drain from ending."""
        return (
            self.threads.idle == self.threads.size
            and time.monotonic() - self.threads.last_end > _AWAY_SECONDS
            and all(
                self._is_away(alias) or each.wait_until_drained(0) for alias, each in self.running.items()
            )
            and not self.wait_until_drained(0)
        )

    def stop_claiming(self) -> None:
        """Claim no more on any database."""
        self._is_stopped = True
        for boot in self.boots.values():
            boot.abandon()
        for runtime in self.running.values():
            runtime.dispatcher.stop()
        self._on_change()

    def retire(self) -> None:
        """Claim no more, because the process has to end."""
        self.retiring_since = self.retiring_since or time.monotonic()
        self.stop_claiming()

    def drain(self) -> None:
        """Give back what has not begun, and let running tasks know that their thread is wanted back."""
        if self._is_draining:
            return
        self._is_draining = True
        metrics.increment("tenantfair_worker_events_total", event="draining")
        for runtime in self.running.values():
            runtime.drain()
        for held in self._executor.take_unstarted():
            self._conclude(held, Released(held.lease, started=False), 0.0)

    def wait_until_drained(self, seconds: float) -> bool:
        """Wait for the claims in flight and for the last lease to go; False when it took longer."""
        deadline = time.monotonic() + seconds
        return all(runtime.wait_until_drained(_until(deadline)) for runtime in self.running.values())

    def close(self, seconds: float) -> bool:
        """End all threads of a drained worker; False when one that a task may occupy lasts over `seconds`."""
        for runtime in self.running.values():
            runtime.stop()
        if self._metrics_server:
            self._metrics_server.stop()
        deadline = time.monotonic() + min(seconds, _CLOSING_SECONDS)
        ended = [self._executor.stop(_until(deadline))]
        ended += [runtime.join(_until(deadline)) for runtime in self.running.values()]
        metrics.increment("tenantfair_worker_events_total", event="stopped")
        return all(ended)

    def finish(self, *, is_clean: bool) -> None:
        """End the watchdogs and write the last reports, however the worker has ended."""
        for boot in self.boots.values():
            boot.abandon()
        for runtime in self.running.values():
            runtime.finish(is_clean=is_clean)
        for runtime in self.running.values():
            runtime.reporter.join()
        if self.shared.ending_file:
            self.shared.ending_file.close()

    def _conclude(self, held: HeldLease, outcome: Outcome, seconds: float) -> None:
        self.running[held.using].conclude(held, outcome, seconds)

    def _misfit(self, alias: str) -> BaseException | None:
        runtime = self.running.get(alias)
        return self.boots[alias].error if runtime is None else runtime.dispatcher.fatal

    def _stop_if_all_unfit(self) -> None:
        errors = [self._misfit(alias) for alias in self.boots]
        if None not in errors:
            self.fatal = errors[0]
            self.stop_claiming()

    def _is_away(self, alias: str) -> bool:
        """Return whether one of several databases does not fit, or has been unhealthy for a while."""
        return self._config.has_several and (
            self._misfit(alias) is not None or time.monotonic() - self._healthy_at[alias] > _AWAY_SECONDS
        )

    def _is_busy(self) -> bool:
        return self.threads.idle < self.threads.size or any(
            runtime.is_busy and not self._is_away(alias) for alias, runtime in self.running.items()
        )

    def _note_idle(self, alias: str, polled_at: float) -> None:
        self._idle_at[alias] = polled_at
        self._stop_if_all_idle()

    def _stop_if_all_idle(self) -> None:
        """Stop once each database was found empty since the last task, which may enqueue on any of them."""
        with self._lock:
            if self._is_stopped or self._is_busy():
                return
            last_start = self.threads.last_start
            since = max(last_start, self._forwarded_at)
            unsure = [alias for alias in self.boots if self._idle_at.get(alias, -math.inf) <= since]
            if awaited := [alias for alias in unsure if not self._is_away(alias)]:
                for alias in self.running.keys() & awaited:
                    self.running[alias].dispatcher.request()
                return
            if len(databases.aliases()) > 1 and self.running and self._forwarded_at <= last_start:
                # Tasks may have enqueued on a database that their tenant has left.
                for runtime in self.running.values():
                    runtime.timekeeper.forward_again()
                self._forwarded_at = time.monotonic()
                return
            if unsure:
                done = [alias for alias in self.boots if alias not in unsure]
                misfits = filter(None, map(self._misfit, unsure))
                self.incomplete = next(misfits, DatabasesUnavailable(unsure, done))
            self.stop_claiming()


def _until(deadline: float) -> float:
    return max(0.0, deadline - time.monotonic())
