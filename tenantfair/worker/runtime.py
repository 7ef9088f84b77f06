"""The parts of one worker, wired together, with the threads they run in."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from tenantfair import metrics
from tenantfair.claim.base import Lease
from tenantfair.logs import log_safely
from tenantfair.metrics.exposition import LocalCollector
from tenantfair.metrics.families import WAIT
from tenantfair.metrics.store import observe
from tenantfair.runs import Outcome, Released
from tenantfair.runs.log_facts import about
from tenantfair.worker.activity import ActivityLog
from tenantfair.worker.availability import Availability
from tenantfair.worker.completer import Completer
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.dispatcher import Dispatcher
from tenantfair.worker.executor import Executor
from tenantfair.worker.heartbeat import Heartbeat
from tenantfair.worker.leases import HeldLease, HeldLeases
from tenantfair.worker.limiter import Limiter
from tenantfair.worker.listener import Listener
from tenantfair.worker.metrics_server import open_server
from tenantfair.worker.reporter import Reporter
from tenantfair.worker.sessions import WorkerConnections
from tenantfair.worker.timekeeper import Timekeeper
from tenantfair.worker.watchdog import Ending, Watchdog

logger = logging.getLogger("tenantfair.worker")

_CLOSING_SECONDS: Final = 5.0
_STALE_SECONDS: Final = 30.0
# How soon a worker notices that the run of a task has been cancelled.
_CHECK_SECONDS: Final = 1.0
_MAY_BE_LEFT: Final = frozenset({"heartbeat", "listener", "timekeeper"})


class Runtime:
    """Starts, drains and stops the service threads.

    `prepare` verifies and synchronises the domain; `on_ended` is called when a thread has ended, and when
    the worker retires; `on_drain_request` when an operator has asked the worker to drain.
    """

    def __init__(
        self,
        config: WorkerConfig,
        connections_of: WorkerConnections,
        *,
        prepare: Callable[[], None],
        on_ended: Callable[[], None],
        report: Callable[..., None],
        on_drain_request: Callable[[], None] = lambda: None,
    ) -> None:
        self.config = config
        self._on_ended = on_ended
        # Whether a service thread has died, so that the worker must exit.
        self.failed = False
        # Since when the process is meant to end, whatever its tasks do.
        self.retiring_since: float | None = None
        self.has_started_tasks = False
        self._threads: dict[str, threading.Thread] = {}
        self._beat_seconds = config.settings.heartbeat_seconds
        self._connections = connections_of
        self._activity = ActivityLog()
        self.availability = Availability(connections_of, config.worker_id, on_renewed=self._poll)
        self.watchdog = self._make_watchdog(connections_of) if Watchdog.supported else None
        self.leases = HeldLeases(
            threads=config.concurrency,
            write_row=self.watchdog.write_row if self.watchdog else None,
            write_deadline=self.watchdog.write_deadline if self.watchdog and config.owns_process else None,
            excuses=self.availability.excuses,
            on_freed=self._poll,
            on_settled_late=self._poll,
        )
        self.heartbeat = Heartbeat(
            connections_of=connections_of,
            leases=self.leases,
            interval=self._beat_seconds,
            lease_seconds=config.settings.lease_seconds,
            worker_id=config.worker_id,
            poll_interval=config.interval,
            check_interval=_CHECK_SECONDS,
            availability=self.availability,
            on_renewed=self.watchdog.renewed if self.watchdog else lambda began: None,
        )
        self.completer = Completer(
            connections_of=connections_of,
            leases=self.leases,
            worker_id=config.worker_id,
            counts_releases=config.settings.engine == "tenant_fair",
            poll_interval=config.interval,
            availability=self.availability,
            report=report,
            on_stored=self._activity.settled,
        )
        self.executor = Executor(
            using=config.using,
            worker_id=config.worker_id,
            on_outcome=self._conclude,
            recoveries=lambda: self.availability.recoveries,
        )
        self.timekeeper = Timekeeper(config, connections_of, on_done=self._poll)
        self.limiter = Limiter(
            config,
            self.leases,
            store=self.completer.put,
            on_stuck=self.retire,
            on_look=self.watchdog.alive if self.watchdog else lambda: None,
        )
        self.dispatcher = Dispatcher(
            connections_of=connections_of,
            free=lambda: self.leases.free,
            soon=lambda: self.leases.settling,
            busy=lambda: self.timekeeper.is_busy or len(self.leases) > 0,
            launch=self.launch,
            prepare=prepare,
            interval=config.interval,
            until_idle=config.until_idle,
            limit=config.max_tasks,
            availability=self.availability,
            queues=config.queues,
            reserve=config.reserve,
            worker_id=config.worker_id,
            report=report,
            on_poisoned=self._activity.poisoned,
        )
        self._listener: Listener | None = None
        if config.listen:
            # LISTEN_DATABASE belongs to the settings' domain, so a worker on another alias ignores it.
            other = config.settings.listen_database if config.using == config.settings.database else None
            self._listener = Listener(
                connections_of=connections_of,
                alias=other,
                poll_interval=config.interval,
                on_wakeup=self._poll,
                worker_id=config.worker_id,
            )
        self.reporter = Reporter(
            config,
            connections_of,
            self.leases,
            self._activity,
            is_listening=lambda: self._listener.hears.is_set() if self._listener else None,
            is_draining=lambda: self.dispatcher.stopping,
            on_drain_request=on_drain_request,
        )
        self._metrics_server = open_server(config.metrics_address, LocalCollector(), config.using)

    def start(self) -> None:
        """Start all threads, and the watchdog process."""
        metrics.connect()
        self.check_watchdog()
        services: dict[str, Callable[[], None]] = {
            "heartbeat": self.heartbeat.run,
            "completer": self.completer.run,
            "limiter": self.limiter.run,
            "dispatcher": self.dispatcher.run,
            "timekeeper": self.timekeeper.run,
        }
        if self._listener:
            services["listener"] = self._listener.run
        for name, run in services.items():
            self._threads[name] = threading.Thread(
                target=self._serve, args=[name, run], name=f"tenantfair-{name}", daemon=True
            )
            self._threads[name].start()
        self.reporter.start()
        metrics.increment("tenantfair_worker_events_total", event="started")

    def launch(self, leases: Sequence[Lease], asked_at: float) -> int:
        """Start `leases`, claimed since `asked_at`, and return how many; the others are given back.

        All are held, and so renewed, before the first is started: tasks that compute leave this thread little
        time to start the others. None is started that may have ended while its claim was on the way.
        """
        taken = self.leases.take_all(leases)
        late = time.monotonic() - asked_at > self.heartbeat.lease_seconds
        unstarted = [held for held in taken if late or not self._start(held)]
        for held in unstarted:
            self._conclude(held, Released(held.lease, started=False), 0.0)
        # A lease that was taken over after it expired has no due time.
        observe(WAIT, [lease.waited for lease in leases if lease.work_class != "expired"])
        started = [held.lease for held in taken if held not in unstarted]
        self._activity.started(started, lease_seconds=self.heartbeat.lease_seconds)
        return len(started)

    def _start(self, held: HeldLease) -> bool:
        if self.dispatcher.stopping:
            return False
        try:
            self.executor.launch(held)
        except RuntimeError:
            metrics.increment("tenantfair_worker_events_total", event="launch_error")
            log_safely(
                logger,
                logging.ERROR,
                "Run %s could not be started and is released",
                held.lease.run_id,
                exc_info=True,
                extra=about("launch_failed", held.lease, self.config.worker_id),
            )
            return False
        self.has_started_tasks = True
        return True

    def _conclude(self, held: HeldLease, outcome: Outcome, seconds: float) -> None:
        if held.conclude():
            self.completer.put(held, outcome, seconds)

    def retire(self) -> None:
        """Claim no more, because the process has to end."""
        self.retiring_since = self.retiring_since or time.monotonic()
        self.dispatcher.stop()
        self._on_ended()

    def drain(self) -> None:
        """Give back what has not begun, and let running tasks know that their thread is wanted back."""
        if self.leases.draining.is_set():
            return
        metrics.increment("tenantfair_worker_events_total", event="draining")
        self.leases.draining.set()
        self.reporter.wake()
        self.timekeeper.stop()
        for held in self.executor.take_unstarted():
            self._conclude(held, Released(held.lease, started=False), 0.0)

    def wait_until_drained(self, seconds: float) -> bool:
        """Wait for the claim in flight and for the last lease to go; False when it took longer."""
        deadline = time.monotonic() + seconds
        dispatcher = self._threads["dispatcher"]
        dispatcher.join(seconds)
        return not dispatcher.is_alive() and self.leases.wait_until_empty(
            max(0.0, deadline - time.monotonic())
        )

    def close(self, seconds: float = _CLOSING_SECONDS) -> bool:
        """End all threads of a drained worker; False when one that a task may occupy lasts over `seconds`.

        Neither the listener nor the heartbeat, which may wait for a connection, has anything left to lose.
        """
        self.completer.stop()
        self.heartbeat.stop()
        self.timekeeper.stop()
        self.limiter.stop()
        if self._listener:
            self._listener.stop()
        if self._metrics_server:
            self._metrics_server.stop()
        seconds = min(seconds, _CLOSING_SECONDS)
        deadline = time.monotonic() + seconds
        ended = self.executor.stop(seconds)
        for name in ("dispatcher", "completer", "limiter", "heartbeat", "listener", "timekeeper"):
            if (thread := self._threads.get(name)) is None:
                continue
            thread.join(max(0.0, deadline - time.monotonic()))
            if name not in _MAY_BE_LEFT:
                ended = ended and not thread.is_alive()
        metrics.increment("tenantfair_worker_events_total", event="stopped")
        return ended

    def check_watchdog(self) -> None:
        """Start the watchdog process if it does not run."""
        if self.watchdog:
            self.watchdog.ensure_running()

    def close_watchdog(self) -> None:
        """End the watchdog process."""
        if self.watchdog:
            self.watchdog.stop()

    @property
    def healthy(self) -> bool:
        """Whether the worker's threads run, and the database answers them and takes writes."""
        oldest, optional = self.heartbeat.beat + self._beat_seconds, {"listener"}
        if self.dispatcher.stopping and not self.leases.draining.is_set():
            optional.add("dispatcher")  # at `max_tasks` or `max_rss`: the last tasks may take long
        else:
            oldest = min(oldest, self.dispatcher.beat)
        return (
            self.availability.is_available
            and not self.dispatcher.failing
            and not self._connections.is_stalled
            and time.monotonic() - oldest < _STALE_SECONDS
            and all(thread.is_alive() for name, thread in self._threads.items() if name not in optional)
        )

    def _poll(self) -> None:
        self.dispatcher.request()

    def _serve(self, name: str, run: Callable[[], None]) -> None:
        try:
            run()
        except BaseException:  # each loop survives what it can; what ends it must end the worker
            self.failed = True
            log_safely(
                logger,
                logging.CRITICAL,
                "The thread %s has died; the worker ends",
                name,
                exc_info=True,
                extra={"event": "service_died", "worker_id": self.config.worker_id},
            )
        finally:
            self._on_ended()

    def _make_watchdog(self, connections_of: WorkerConnections) -> Watchdog:
        return Watchdog(
            # Twice as many as tasks: a settled run's row can be locked while its thread is taken again.
            rows=2 * self.config.concurrency,
            interval=self._beat_seconds,
            params=lambda: connections_of.params(self.config.using),
            session_settings=connections_of.session_settings,
            deadline_seconds=connections_of.deadline_seconds / 2,
            ending=Ending(self.config.settings.stop_grace, self.config.using, self.config.supervisor_pid)
            if self.config.owns_process
            else None,
            worker_id=self.config.worker_id,
        )
