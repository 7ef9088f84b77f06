"""The worker: claims runs, runs them in threads, keeps their leases and stores their outcomes.

    main thread   signals and supervision, in this module
    dispatcher    when to claim and how much; one claim in flight
    executor      one thread per running task
    heartbeat     renews leases, with a watchdog process for when this one is held up
    completer     stores outcomes, each on its own fence
    limiter       stops tasks that are past their time limit or have lost their run
    listener      wakes the dispatcher; polling finds the work without it
    timekeeper    fires periodic tasks and prunes finished runs
    reporter      writes the worker's row and its activity; the worker is complete without it

The main thread and the executor serve all databases. Each database has its own thread of the other kinds.
All but the tasks use connections of the worker's own, with a deadline on every exchange.
"""

from __future__ import annotations

import logging
import math
import os
import secrets
import socket
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

from django.db import connections

from tenantfair import databases, schema
from tenantfair.claim.claiming import validate_queues, validate_reserve
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.execution import pools
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker import preflight
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.process.memory import resident_bytes
from tenantfair.worker.process.signals import StopRequests
from tenantfair.worker.runtimes import Runtimes

__all__ = ["EXIT_DRAINED", "EXIT_FORCED", "EXIT_UNDRAINED", "EXIT_UNFIT", "Worker", "default_worker_id"]

logger = logging.getLogger("tenantfair.worker")

EXIT_DRAINED: Final = 0
EXIT_FORCED: Final = 1
EXIT_UNDRAINED: Final = 75
EXIT_UNFIT: Final = 78

_SUPERVISE_SECONDS: Final = 1.0
_DRAIN_STEP_SECONDS: Final = 0.05
# What the threads of a drained worker get to end, even when the drain timeout is over.
_SHORTEST_CLOSING: Final = 1.0
# How long a retiring worker waits for the outcomes of the tasks that it cuts off to be stored.
_CUT_OFF_SECONDS: Final = 4.0


def default_worker_id() -> str:
    """Return `host:pid:random`, at most the 63 bytes that PostgreSQL keeps of an application's name."""
    host = socket.gethostname().encode("ascii", "replace").decode()
    tail = f":{os.getpid()}:{secrets.token_hex(2)}"
    return host[: 63 - len(tail)] + tail


class Worker:
    """One worker process's work, from start to drained.

    It serves the database `using`, or several, or by default all of tenantfair's, with `concurrency` threads
    in all. Raises `UnknownDatabase` for an alias outside `TENANTFAIR["DATABASES"]`.

    `until_idle` ends it once nothing can be claimed, `max_tasks` after that many starts. It serves
    `queues`, or all of them if None. Where slots are shared, it lends `reserve` of its threads to no tenant
    above its share. Raises `ValueError` for bad `queues` or `reserve`.

    It also ends once its process has more than `max_rss` bytes resident. A task that cannot be stopped is
    left to its thread, unless the worker `owns_process`: then `run()` returns, and the caller must end the
    process. `owns_process` and `supervisor_pid` are for the command.

    `on_event(name, **facts)` is told of `run_settled` and `run_poisoned`. Times are seconds; None means what
    the settings say.
    """

    def __init__(
        self,
        *,
        using: str | Iterable[str] | None = None,
        concurrency: int | None = None,
        interval: float | None = None,
        drain_timeout: float | None = None,
        worker_id: str | None = None,
        until_idle: bool = False,
        max_tasks: int | None = None,
        listen: bool | None = None,
        health_file: Path | None = None,
        metrics_address: tuple[str, int] | None = None,
        on_event: Callable[..., None] | None = None,
        queues: Iterable[str] | None = None,
        reserve: int = 0,
        max_rss: int | None = None,
        owns_process: bool = False,
        supervisor_pid: int | None = None,
    ) -> None:
        chosen = get_settings()
        names = validate_queues(queues)
        given = [using] if isinstance(using, str) else list(using or ())
        aliases = tuple(dict.fromkeys(map(databases.known, filter(None, given)))) or chosen.aliases
        config = WorkerConfig(
            settings=chosen,
            using=aliases[0],
            aliases=aliases,
            concurrency=concurrency or chosen.concurrency,
            interval=chosen.poll_interval if interval is None else interval,
            drain_timeout=chosen.drain_timeout if drain_timeout is None else drain_timeout,
            worker_id=worker_id or default_worker_id(),
            until_idle=until_idle,
            max_tasks=max_tasks,
            listen=chosen.listen if listen is None else listen,
            health_file=health_file,
            metrics_address=metrics_address,
            queues=None if names is None else tuple(sorted(set(names))),
            reserve=validate_reserve(reserve),
            max_rss=max_rss,
            owns_process=owns_process,
            supervisor_pid=supervisor_pid,
        )
        self.config = preflight.limit_to_pools(config)
        # Set once `run()` has ended.
        self.finished = threading.Event()
        # For the command: when a drain has to end by `time.monotonic()`, and what to call as it begins.
        self.drain_deadline: float | None = None
        self.on_drain: Callable[[], None] = lambda: None
        # Whether tasks still run that have their outcomes already, and only wait for the process to end.
        self.has_cut_off = False
        self._is_too_large = False
        self._on_event = on_event
        self._requests = StopRequests()
        self._runtimes = Runtimes(
            self.config,
            on_change=self._requests.poke,
            report=self._report,
            # Not `stop()`: a signal that follows the request must not count as the second one.
            on_drain_request=lambda: self._requests.pass_on(1),
        )

    @property
    def plan(self) -> WorkerConfig:
        """The earlier name of `config`."""
        return self.config

    def run(self) -> int:
        """Work until stopped, and return the exit code.

        0 drained, 1 forced or one of the worker's own threads has died, 75 not drained in time, 78 the same
        after settings or schema have ceased to fit. Raises `ConfigurationError`, `SchemaMismatch` or
        `InactiveEngine`, at the start or once all running tasks have ended, if no database fits. With
        `until_idle` it raises them, or `DatabasesUnavailable`, for any database that it could not serve.
        After a code other than 0 there are threads that still run: leave the process by `os._exit`.
        """
        try:
            for alias in self.config.aliases:
                _refuse_open_transaction(alias)
                # Before anything is connected: another driver cannot read what our sessions ask for.
                schema.require_postgresql(alias)
            preflight.check_pools(self.config)
            preflight.check_queues(self.config)
            preflight.check_reserve(self.config)
            with self._requests, pools.fitted_to(self.config.concurrency):
                return self._work()
        finally:
            self._requests.close()
            self.finished.set()

    def stop(self) -> None:
        """Drain and end, as after a first signal; a second call ends at once."""
        self._requests.add()

    def pass_on_signals(self, count: int) -> None:
        """Act as after `count` signals, which a supervisor has received."""
        self._requests.pass_on(count)

    def retire(self) -> None:
        """End soon: running tasks get `STOP_GRACE`, and then their runs are given back."""
        if self._runtimes.running:
            self._runtimes.retire()
        else:
            self._requests.pass_on(1)

    @property
    def is_asked_to_stop(self) -> bool:
        """Whether a signal or `stop()` has asked the worker to end."""
        return self._requests.count > 0

    @property
    def is_healthy(self) -> bool:
        """Whether the worker has started, and at least one database answers it and takes writes."""
        return self._runtimes.healthy

    @property
    def is_incomplete(self) -> bool:
        """Whether `until_idle` has ended the worker although it could not serve one of its databases."""
        return self._runtimes.incomplete is not None

    @property
    def tasks_left(self) -> int | None:
        """How many more tasks `max_tasks` allows."""
        return self._runtimes.threads.tasks_left

    @property
    def wants_successor(self) -> bool:
        """Whether the worker claims no more because of a stuck task, its memory or `max_tasks`."""
        if not self._runtimes.running or self.is_asked_to_stop:
            return False
        return self._runtimes.retiring_since is not None or self._is_too_large or self.tasks_left == 0

    def _work(self) -> int:
        runtimes, code = self._runtimes, EXIT_FORCED
        try:
            runtimes.boot()
            self._supervise()
            code = self._drain() if runtimes.running else EXIT_DRAINED
        finally:
            runtimes.finish(is_clean=code == EXIT_DRAINED or self.has_cut_off)
        if code == EXIT_DRAINED and (error := runtimes.fatal or runtimes.incomplete) is not None:
            raise error
        if not runtimes.running:
            message = "Worker %s stopped before it had started"
            self._log(logging.INFO, "worker_stopped", message, self.config.worker_id)
        return EXIT_UNFIT if code == EXIT_UNDRAINED and runtimes.fatal is not None else code

    def _supervise(self) -> None:
        """Return when the worker is asked to stop, it claims no more or a thread has died."""
        while self._requests.count == 0 and not self._runtimes.stopping and not self._runtimes.failed:
            for alias in self._runtimes.start_ready():
                self._log_start(alias)
            self._look_after()
            self._requests.wait(_SUPERVISE_SECONDS)
            self._check_memory()

    def _log_start(self, alias: str) -> None:
        config = self.config
        queues = f" for the queues {', '.join(config.queues)}" if config.queues else ""
        message = "Worker %s started on %r with %d threads%s"
        with config.naming_database(alias):
            self._log(
                logging.INFO, "worker_started", message, config.worker_id, alias, config.concurrency, queues
            )

    def _check_memory(self) -> None:
        # Not before the first task: a limit below the size of a new process would restart it for ever.
        has_started_tasks = any(runtime.has_started_tasks for runtime in self._runtimes.running.values())
        if self.config.max_rss is None or not has_started_tasks:
            return
        if (size := resident_bytes()) > self.config.max_rss:
            self._is_too_large = True
            self._runtimes.stop_claiming()
            message = "Worker %s uses %d MiB, more than its limit, and claims no more"
            self._log(logging.INFO, "worker_too_large", message, self.config.worker_id, size >> 20)

    def _look_after(self) -> None:
        self._runtimes.look()
        if self.config.health_file is not None and self._runtimes.healthy:
            try:
                self.config.health_file.touch()
            except OSError as error:
                self._log(logging.ERROR, "health_file_failed", "The health file cannot be touched: %s", error)

    def _drain(self) -> int:
        """Claim no more and wait for what runs: after a request to stop no longer than the drain timeout."""
        runtimes = self._runtimes
        runtimes.stop_claiming()
        deadline: float | None = None
        while True:
            if deadline is None and (self._requests.count > 0 or runtimes.fatal is not None):
                deadline = self.drain_deadline = time.monotonic() + self.config.drain_timeout
                self.on_drain()
                runtimes.drain()
                self._log(logging.INFO, "worker_draining", "Worker %s drains", self.config.worker_id)
            if runtimes.wait_until_drained(_DRAIN_STEP_SECONDS) and not runtimes.failed:
                break
            self._look_after()
            if self._requests.count > 1 or runtimes.failed:
                return self._abandon(EXIT_FORCED)
            if runtimes.retiring_since is not None:
                runtimes.drain()
                end = deadline or runtimes.retiring_since + self.config.settings.stop_grace
                are_all_stuck = all(runtime.limiter.are_all_stuck for runtime in runtimes.running.values())
                if time.monotonic() > end or are_all_stuck:
                    return self._cut_off()
            if runtimes.is_held_up if deadline is None else time.monotonic() > deadline:
                return self._abandon(EXIT_UNDRAINED)
        left = math.inf if deadline is None else deadline - time.monotonic()
        ended = runtimes.close(max(left, _SHORTEST_CLOSING))
        self._log(logging.INFO, "worker_stopped", "Worker %s stopped", self.config.worker_id)
        return EXIT_DRAINED if ended else EXIT_UNDRAINED

    def _cut_off(self) -> int:
        """Store outcomes for the tasks that still run, so that their runs lose nothing with the process."""
        for runtime in self._runtimes.running.values():
            runtime.limiter.cut_off()
        if not self._runtimes.wait_until_drained(_CUT_OFF_SECONDS):
            return self._abandon(EXIT_UNDRAINED)
        self.has_cut_off = True
        message = "Worker %s ends its process to stop the tasks that still run"
        self._log(logging.WARNING, "worker_retired", message, self.config.worker_id)
        return EXIT_UNDRAINED

    def _abandon(self, code: int) -> int:
        left = sum(len(runtime.leases) for runtime in self._runtimes.running.values())
        message = "Worker %s leaves %d runs to the end of their leases"
        self._log(logging.WARNING, "worker_abandoned", message, self.config.worker_id, left)
        return code

    def _report(self, event: str, **facts: Any) -> None:
        if self._on_event is None:
            return
        try:
            self._on_event(event, **facts)
        except Exception:  # an observer must not affect the worker
            self._log(logging.ERROR, "observer_failed", "An observer of the worker failed", exc_info=True)

    def _log(
        self, level: int, event: str, message: str, *arguments: object, exc_info: bool | None = None
    ) -> None:
        extra = {"event": event, "worker_id": self.config.worker_id}
        log_safely(logger, level, message, *arguments, exc_info=exc_info, extra=extra)


def _refuse_open_transaction(alias: str) -> None:
    if connections[alias].in_atomic_block:
        raise ConfigurationError(
            "a worker cannot run inside a transaction, as in a TestCase: its own connections would not"
            " see what that has enqueued. Use tenantfair.testing.drain() there"
        )
