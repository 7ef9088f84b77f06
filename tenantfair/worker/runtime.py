"""The parts of a worker that serve one database, wired together, with the threads they run in."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from tenantfair import metrics
from tenantfair.claim.base import Lease
from tenantfair.execution.connections import disconnect_waiting
from tenantfair.metrics.families import WAIT
from tenantfair.metrics.store import observe
from tenantfair.runs import Outcome, Released
from tenantfair.runs.log_facts import about
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker.activity import ActivityLog
from tenantfair.worker.availability import Availability
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.leases import HeldLease, HeldLeases
from tenantfair.worker.process.watchdog import Ending, Watchdog
from tenantfair.worker.recovery import recover
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.services.dispatcher import Dispatcher
from tenantfair.worker.services.heartbeat import Heartbeat
from tenantfair.worker.services.listener import Listener
from tenantfair.worker.services.maintenance import Timekeeper
from tenantfair.worker.services.reporter import Reporter
from tenantfair.worker.services.timeouts import Limiter
from tenantfair.worker.sessions import WorkerConnections
from tenantfair.worker.shared import Shared

logger = logging.getLogger("tenantfair.worker")

_STALE_SECONDS: Final = 30.0
# How soon a worker notices that the run of a task has been cancelled.
_CHECK_SECONDS: Final = 1.0
# These may be waiting for a connection, and have nothing left to lose.
_MAY_BE_LEFT: Final = frozenset({"heartbeat", "listener", "timekeeper"})


class Runtime:
    """Starts, drains and stops the service threads. `prepare` verifies and synchronises the domain."""

    def __init__(
        self,
        config: WorkerConfig,
        connections_of: WorkerConnections,
        shared: Shared,
        *,
        prepare: Callable[[], None],
    ) -> None:
        self.config = config
        self._shared = shared
        # Whether a service thread has died, so that the worker must exit.
        self.failed = False
        self.has_started_tasks = False
        self._threads: dict[str, threading.Thread] = {}
        self._beat_seconds = config.settings.heartbeat_seconds
        self._connections = connections_of
        self._activity = ActivityLog()
        self.availability = Availability(
            connections_of,
            config.worker_id,
            on_renewed=self._poll,
            on_silent=self._free_threads,
            on_recovered=self._recover,
        )
        self.watchdog = self._make_watchdog(connections_of) if Watchdog.supported else None
        self.leases = HeldLeases(
            threads=config.concurrency,
            using=config.using,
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
            report=shared.report,
            on_stored=self._activity.settled,
        )
        self.timekeeper = Timekeeper(config, connections_of, on_done=self._poll)
        self.limiter = Limiter(
            config,
            self.leases,
            store=self._store,
            on_stuck=shared.on_stuck,
            on_look=self.watchdog.alive if self.watchdog else lambda: None,
        )
        self.dispatcher = Dispatcher(
            connections_of=connections_of,
            free=lambda: self.leases.free,
            soon=lambda: self.leases.settling,
            busy=shared.is_busy,
            launch=self.launch,
            prepare=prepare,
            interval=config.interval,
            threads=shared.threads,
            give_back=self._give_back,
            on_idle=partial(shared.on_idle, config.using) if config.until_idle else None,
            on_unfit=shared.on_unfit,
            availability=self.availability,
            queues=config.queues,
            reserve=config.reserve,
            worker_id=config.worker_id,
            report=shared.report,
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
            idle_threads=lambda: shared.threads.idle,
            is_listening=lambda: self._listener.hears.is_set() if self._listener else None,
            is_draining=lambda: self.dispatcher.stopping or self.dispatcher.fatal is not None,
            on_drain_request=shared.on_drain_request,
        )

    def start(self) -> None:
        """Start all threads, and the watchdog process."""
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

    def launch(self, leases: Sequence[Lease], asked_at: float) -> int:
        """Start `leases`, claimed since `asked_at`, and return how many; the others are given back.

        All are held, and so renewed, before the first is started: tasks that compute leave this thread little
        time to start the others. None is started that may have ended while its claim was on the way.
        """
        taken = self.leases.take_all(leases)
        late = time.monotonic() - asked_at > self.heartbeat.lease_seconds
        unstarted = [held for held in taken if late or not self._start(held)]
        for held in unstarted:
            self.conclude(held, Released(held.lease, started=False), 0.0)
        # A lease that was taken over after it expired has no due time.
        observe(WAIT, [lease.waited for lease in leases if lease.work_class != "expired"])
        started = [held.lease for held in taken if held not in unstarted]
        self._activity.started(started, lease_seconds=self.heartbeat.lease_seconds)
        return len(started)

    def _start(self, held: HeldLease) -> bool:
        if self.dispatcher.stopping:
            return False
        try:
            self._shared.executor.launch(held)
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

    def conclude(self, held: HeldLease, outcome: Outcome, seconds: float) -> None:
        """Free the thread of a launched lease and store its outcome, unless the limiter has done so."""
        if held.conclude():
            self._store(held, outcome, seconds)

    def _store(self, held: HeldLease, outcome: Outcome, seconds: float) -> None:
        self._shared.threads.vacate()
        self.completer.put(held, outcome, seconds)

    def _give_back(self, leases: Sequence[Lease]) -> None:
        for held in self.leases.take_all(leases):
            if held.conclude():
                self.completer.put(held, Released(held.lease, started=False), 0.0)

    def drain(self) -> None:
        """Let running tasks know that their thread is wanted back."""
        self.leases.draining.set()
        self.reporter.wake()
        self.timekeeper.stop()

    def wait_until_drained(self, seconds: float) -> bool:
        """Wait for the claim in flight and for the last lease to go; False when it took longer."""
        deadline = time.monotonic() + seconds
        if not self._is_left_behind:
            dispatcher = self._threads["dispatcher"]
            dispatcher.join(seconds)
            if dispatcher.is_alive():
                return False
        return self.leases.wait_until_empty(max(0.0, deadline - time.monotonic()))

    @property
    def _is_left_behind(self) -> bool:
        """Whether this is one of several databases, is down, and has no claim in flight to wait for."""
        is_down = self.config.has_several and not self.availability.is_available
        return is_down and not self.dispatcher.threads.is_claiming

    def stop(self) -> None:
        """Let the service threads of a drained runtime end."""
        self.completer.stop()
        self.heartbeat.stop()
        self.timekeeper.stop()
        self.limiter.stop()
        if self._listener:
            self._listener.stop()

    def join(self, seconds: float) -> bool:
        """Wait for the service threads; False when one that has something to lose lasts over `seconds`."""
        if self._is_left_behind:
            return True
        deadline = time.monotonic() + seconds
        for thread in self._threads.values():
            thread.join(max(0.0, deadline - time.monotonic()))
        return not any(self._threads[name].is_alive() for name in self._threads.keys() - _MAY_BE_LEFT)

    def finish(self, *, is_clean: bool) -> None:
        """End what must not outlive the worker, and have the last report written."""
        self.limiter.stop()
        self.timekeeper.stop()
        if self.watchdog:
            self.watchdog.stop()
        self.reporter.finish(is_clean=is_clean)

    def check_watchdog(self) -> None:
        """Start the watchdog process if it does not run."""
        if self.watchdog:
            with self.config.naming_database():
                self.watchdog.ensure_running()

    @property
    def is_busy(self) -> bool:
        """Whether a worker that ends when idle has to wait for this database."""
        return self.timekeeper.is_busy or len(self.leases) > 0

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
            and self.dispatcher.fatal is None
            and not self._connections.is_stalled
            and time.monotonic() - oldest < _STALE_SECONDS
            and all(thread.is_alive() for name, thread in self._threads.items() if name not in optional)
        )

    def _recover(self, seconds: float, was_down: bool) -> None:
        lease = self.heartbeat.lease_seconds
        recover(self._connections, self.leases, seconds=seconds, was_down=was_down, lease_seconds=lease)

    def _poll(self) -> None:
        self.dispatcher.request()

    def _free_threads(self) -> None:
        """Make tasks fail that wait for this silent database, if other databases can use their threads."""
        if self.config.has_several:
            disconnect_waiting(self.config.using)

    def _serve(self, name: str, run: Callable[[], None]) -> None:
        try:
            with self.config.naming_database():
                run()
        except BaseException:  # each loop survives what it can; what ends it must end the worker
            self.failed = True
            log_safely(
                logger,
                logging.CRITICAL,
                "The thread %s has died; the worker ends",
                name,
                exc_info=True,
                extra={
                    "event": "service_died",
                    "worker_id": self.config.worker_id,
                    "database": self.config.using,
                },
            )
        finally:
            self._shared.on_ended()

    def _make_watchdog(self, connections_of: WorkerConnections) -> Watchdog:
        config, file = self.config, self._shared.ending_file
        ending = Ending(
            config.settings.stop_grace, config.using, config.supervisor_pid, file.fileno() if file else None
        )
        return Watchdog(
            # Twice as many as tasks: a settled run's row can be locked while its thread is taken again.
            rows=2 * self.config.concurrency,
            interval=self._beat_seconds,
            params=lambda: connections_of.params(self.config.using),
            session_settings=connections_of.session_settings,
            deadline_seconds=connections_of.deadline_seconds / 2,
            ending=ending if config.owns_process else None,
            worker_id=self.config.worker_id,
        )
