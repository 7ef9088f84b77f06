"""The services of one database, which start, drain and stop together."""

from __future__ import annotations

import time
from typing import Final

from tenantfair.worker.context import Context
from tenantfair.worker.databases import Databases, DatabaseState
from tenantfair.worker.services.base import Service
from tenantfair.worker.services.completer import Completer, LargeCompleter
from tenantfair.worker.services.dispatcher import Dispatcher
from tenantfair.worker.services.executor import Executor
from tenantfair.worker.services.heartbeat import Heartbeat
from tenantfair.worker.services.listener import Listener
from tenantfair.worker.services.maintenance import Maintenance
from tenantfair.worker.services.reporter import Reporter
from tenantfair.worker.services.timeouts import Timeouts
from tenantfair.worker.system.lease_table import LeaseTable
from tenantfair.worker.system.watchdog import Watchdog

# The worker is unhealthy when its dispatcher, heartbeat or time limits have made no progress for this long.
_STALE_SECONDS: Final = 30.0
# It is also unhealthy when it has left due work to its free threads for this long. A successor takes less.
_NEGLECT_SECONDS: Final = 10.0


class Runtime:
    """Builds the context and the services of a database that is ready."""

    def __init__(
        self, databases: Databases, state: DatabaseState, executor: Executor, table: LeaseTable | None
    ) -> None:
        self.config = config = state.config
        self._watchdog = Watchdog(
            rows=config.most_leases,
            interval=config.settings.heartbeat_seconds,
            params=lambda: state.connections.params(config.using),
            session_settings=state.connections.session_settings,
            deadline_seconds=state.connections.deadline_seconds / 2,
            table=table,
            supervisor=config.supervisor_pid,
            worker_id=config.worker_id,
        )
        self.context = context = Context(databases, state, self._watchdog)
        self.heartbeat = Heartbeat(context)
        self.completer = Completer(context)
        self.completer.large = large = LargeCompleter(context)
        self.timeouts = Timeouts(context, self.completer)
        self.dispatcher = Dispatcher(context, executor, self.completer)
        self.maintenance = Maintenance(context)
        self.listener = Listener(context) if self.config.listen else None
        self.reporter = Reporter(context, self.listener)
        # Not the heartbeat: on a full server, a slow step of another service would cost leases.
        shared = context.connections.shared()
        for service in (self.completer, large, self.maintenance, self.reporter):
            service.shared = shared
        # In the order of their start. The reporter is not listed: it outlasts them, and health ignores it.
        self._services: list[Service] = [
            self.heartbeat,
            self.completer,
            large,
            self.timeouts,
            self.dispatcher,
            self.maintenance,
            *([self.listener] if self.listener else []),
        ]

    def start(self) -> None:
        self.context.state.is_served = True
        self._check_watchdog()
        for service in (*self._services, self.reporter):
            service.start()

    def supervise(self) -> None:
        """Restart the watchdog if it has died, and note whether the database is healthy."""
        self.context.supervised_at = time.monotonic()
        self._check_watchdog()
        self.context.announcements.relieve()
        if self.is_healthy:
            self.context.state.healthy_at = time.monotonic()

    @property
    def is_healthy(self) -> bool:
        """Whether the threads run, and the database answers them and takes writes."""
        context = self.context
        answered_at = min(
            self.heartbeat.answered_at + self.config.settings.heartbeat_seconds,
            context.leases.freezes.beat_at,
        )
        optional: list[Service | None] = [self.listener]
        if self.dispatcher.is_stopping and not context.leases.draining.is_set():
            optional.append(self.dispatcher)  # at `max_tasks` or `max_rss`: the last tasks may take long
        else:
            answered_at = min(answered_at, self.dispatcher.answered_at)
        return (
            context.availability.is_available
            and not self.dispatcher.is_failing
            and context.state.misfit is None
            and not context.connections.is_stalled
            and time.monotonic() - answered_at < _STALE_SECONDS
            and time.monotonic() - self.heartbeat.neglects_since < _NEGLECT_SECONDS
            and all(service.is_alive for service in self._services if service not in optional)
        )

    def drain(self) -> None:
        """Ask running tasks to yield, report that the worker drains, and end the maintenance."""
        self.context.leases.draining.set()
        self.reporter.wake()
        self.maintenance.stop()

    def wait_until_drained(self, seconds: float) -> bool:
        """Wait for the claim in flight and the last lease; return False if that takes over `seconds`."""
        deadline = time.monotonic() + seconds
        if not (self._is_left_behind or self.dispatcher.join(seconds)):
            return False
        return self.context.leases.wait_until_empty(max(0.0, deadline - time.monotonic()))

    def stop(self) -> None:
        """Let the threads of a drained runtime end."""
        for service in self._services:
            service.stop()

    def join(self, seconds: float) -> bool:
        """Wait for the threads; return False if one that may not be abandoned takes over `seconds`."""
        if self._is_left_behind:
            return True
        deadline = time.monotonic() + seconds
        for service in self._services:
            service.join(deadline - time.monotonic())
        self.context.announcements.wait(deadline - time.monotonic())
        return not any(service.is_alive for service in self._services if not service.may_be_abandoned)

    def finish(self, *, is_clean: bool) -> None:
        """End what must not outlive the worker, and ask for the last report."""
        self.timeouts.stop()
        self.maintenance.stop()
        if dropped := self.context.announcements.unfinished:
            self.context.announcements.cancel()
            message = "The worker stops, and drops %d signals about expired or poisoned runs"
            self.context.log.warning("signals_dropped", message, dropped)
        self._watchdog.stop()
        self.reporter.finish(is_clean=is_clean)

    @property
    def _is_left_behind(self) -> bool:
        """Whether this is one of several databases, is down, and has no claim in flight to wait for."""
        is_down = self.config.has_several and not self.context.availability.is_available
        return is_down and not self.context.threads.is_claiming

    def _check_watchdog(self) -> None:
        with self.config.naming_database():
            self._watchdog.ensure_running()
