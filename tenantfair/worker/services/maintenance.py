"""Fires periodic tasks, creates follow-ups, forwards and prunes runs, and surveys the tenants."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Final, TypeVar

from django.db import connections

from tenantfair import databases, metrics
from tenantfair.conf import get_settings
from tenantfair.core.errors import bounded
from tenantfair.db.deadlines import Deadline
from tenantfair.monitoring import survey, workers
from tenantfair.moving import forwarding
from tenantfair.moving.route import Route
from tenantfair.periodic import RowTicker, SettingsTicker
from tenantfair.runs import follow_ups, pruning
from tenantfair.worker.availability import read_only_error
from tenantfair.worker.connections import WorkerConnections
from tenantfair.worker.context import Context
from tenantfair.worker.databases import missing_grants
from tenantfair.worker.services.base import Service
from tenantfair.worker.waiting import is_logged

T = TypeVar("T")

# However long the poll interval is, a new row is found well before its first tick counts as missed.
_LONGEST_PAUSE: Final = 5.0
_BATCH_PAUSE: Final = 0.02
# Far above the other threads' deadline, because a large fan-out is one transaction.
_DEADLINE_SECONDS: Final = 120.0
# How long after the worker's start, or after a failed step, the survey goes on.
_SURVEY_DELAY: Final = 10.0
_PRUNE_BATCH: Final = 200
_SHORTEST_PRUNE_PAUSE: Final = 0.01
# The pause between rounds of pruning is the shortest retention age, within these bounds.
_PRUNE_ROUND_SECONDS: Final = (1.0, 60.0)
_FORWARD_ROUND_SECONDS: Final = 2.0
_FOLLOW_UP_STEP_SECONDS: Final = 0.1


@dataclass(slots=True)
class Job:
    """A piece of maintenance. `step` returns the seconds until it is due again, if it knows them."""

    title: str
    step: Callable[[], float | None]
    failures: int = 0


class Maintenance(Service):
    """Runs each job in turn. A job that fails delays no other, and affects neither claims nor health.

    In a worker that ends when idle, it does what is due at the start. After that it only creates follow-ups
    and forwards runs, each time it is woken.
    """

    name = "maintenance"
    may_be_abandoned = True

    def __init__(self, context: Context) -> None:
        super().__init__(context, context.state.maintenance_wakeup)
        using, worker_id = self.config.using, self.config.worker_id
        self._entries = SettingsTicker(using, worker_id=worker_id, start=_in_thread)
        self._rows = RowTicker(using, worker_id=worker_id)
        self._retention = Retention(using)
        self._forwarder = Forwarder(context.connections)
        self._check_job = Job("Firing periodic tasks", self._check_connection)
        self._entries_job = Job("Firing periodic tasks", self._entries.fire)
        self._rows_job = Job("Firing periodic tasks", self._fire_rows)
        self._prune_job = Job("Pruning", self._retention.step)
        self._jobs = [
            self._entries_job,
            self._rows_job,
            Job("Creating follow-ups", self._follow_up),
            Job("Forwarding runs", self._forwarder.step),
            self._prune_job,
            Job("Surveying the tenants", self._survey),
        ]
        self._follow_ups: Iterator[int] | None = None
        self._may_fire_rows: bool | None = None
        self._may_survey: bool | None = None
        self._survey_at = time.monotonic() + _SURVEY_DELAY
        self._is_read_only = False
        self._has_caught_up = False
        self._next_step_in: float | None = 0.0

    def run(self) -> None:
        """Work until `stop()`. A transaction under way then commits or is rolled back as a whole."""
        try:
            super().run()
        finally:
            # The project's receivers of deletions may have used other aliases.
            connections.close_all()

    def _pause(self) -> float | None:
        return self._next_step_in

    def _step(self) -> None:
        if self.config.until_idle:
            self._step_until_idle()
            return
        if self.context.state.misfit is not None:
            self._next_step_in = min(self.config.interval, _LONGEST_PAUSE)
            return
        self._attempt(self._check_job)
        # Entries that failed on a read-only session would back off beyond the end of the outage.
        pauses = [] if self._is_read_only else [self._attempt(job) for job in self._jobs]
        self._next_step_in = min(*pauses, self.config.interval, _LONGEST_PAUSE)

    def _attempt(self, job: Job) -> float:
        """Take one step of `job`. Return the seconds until its next one, or infinity if it fails."""
        connection = self.context.database.connection
        try:
            with Deadline(lambda: connection.connection, _DEADLINE_SECONDS):
                pause = job.step()
        except Exception as error:  # from the database, or from the project's receivers of deletions
            connection.close()
            job.failures += 1
            if is_logged(job.failures):
                message = "%s failed and will be tried again: %s"
                self.log.warning("timekeeper_failed", message, job.title, bounded(error))
            return math.inf
        job.failures = 0
        return math.inf if pause is None else pause

    # In a worker that ends when idle

    def _step_until_idle(self) -> None:
        self._attempt(Job("Creating follow-ups", self._follow_up_all))
        if self._has_caught_up:
            self._forward_all()
        else:
            self._fire_all()
            self._forward_all()
            self._prune_all()
        self._has_caught_up, self._next_step_in = True, None
        self._wakeup.is_requested = False
        self.context.state.is_maintaining = False
        self.context.state.dispatcher_wakeup.request()

    def _fire_all(self) -> None:
        self._attempt(self._entries_job)
        while self._attempt(self._rows_job) == 0 and not self.is_stopping:
            pass
        finish = Job("Firing periodic tasks", partial(self._entries.fire, only_listing=True))
        while self._entries.is_listing and self._wakeup.wait(_BATCH_PAUSE):
            if self._attempt(finish) == math.inf:
                break

    def _follow_up_all(self) -> None:
        follow_ups.create_all(self.context.database)

    def _forward_all(self) -> None:
        self._attempt(Job("Forwarding runs", self._forwarder.begin))
        collect = Job("Forwarding runs", self._forwarder.collect)
        while self._forwarder.is_sending and self._wakeup.wait(_BATCH_PAUSE):
            self._attempt(collect)

    def _prune_all(self) -> None:
        pause = self._attempt(self._prune_job)
        while self._retention.is_pruning and self._wakeup.wait(pause):
            pause = self._attempt(self._prune_job)

    # Jobs

    def _check_connection(self) -> None:
        """Fail on a read-only connection, and on a deaf one sooner than the long deadline of a job would."""
        self._is_read_only = False
        with self.context.connections.deadline("maintenance thread"):
            self._is_read_only, _ = self.context.database.one("read_only")
        if self._is_read_only:
            raise read_only_error()

    def _fire_rows(self) -> float:
        if self._may_fire_rows is None:
            grant = missing_grants(self.context.database).get("PeriodicTask")
            self._may_fire_rows = grant is None
            if grant is not None:
                message = "This worker does not fire PeriodicTask rows. To use them, restart it after: %s"
                self.log.info("periodic_not_granted", message, grant)
        return self._rows.fire() if self._may_fire_rows else math.inf

    def _follow_up(self) -> float:
        # Cleared first, so that an error ends the pass.
        batches, self._follow_ups = self._follow_ups, None
        batches = batches or follow_ups.create_in_batches(self.context.database)
        until = time.monotonic() + _FOLLOW_UP_STEP_SECONDS
        for _ in batches:
            if time.monotonic() >= until:
                self._follow_ups = batches
                return _BATCH_PAUSE
        return math.inf

    def _survey(self) -> float:
        if time.monotonic() >= self._survey_at:
            # Set first, so that an error delays the next step.
            self._survey_at = time.monotonic() + _SURVEY_DELAY
            if self._may_survey is None:
                grant = missing_grants(self.context.database).get("survey")
                self._may_survey = grant is None
                if grant is not None:
                    message = "This worker does not survey the tenants. To let it, restart it after: %s"
                    self.log.info("survey_not_granted", message, grant)
            pause = survey.step(self.config.using) if self._may_survey else math.inf
            self._survey_at = time.monotonic() + pause
        return self._survey_at - time.monotonic()


class Retention:
    """Prunes by `TENANTFAIR["RETENTION"]`, in rounds of small batches. Workers skip each other's batches."""

    def __init__(self, using: str) -> None:
        self._using = using
        self._rounds: dict[str, pruning.Rounds] = {}
        self._round: Iterator[None] | None = None
        self._next_at = 0.0

    @property
    def is_pruning(self) -> bool:
        """Whether a round has begun and not ended."""
        return self._round is not None

    def step(self) -> float:
        """Prune one batch if it is time to, and return the seconds until the next one."""
        ages = get_settings().retention
        if not ages:
            self._round = None
            return math.inf
        began = time.monotonic()
        if began >= self._next_at:
            # Set first, so that an error ends the round.
            batches, self._round = self._round or self._batches(ages), None
            shortest, longest = _PRUNE_ROUND_SECONDS
            self._next_at = began + min(max(min(ages.values()), shortest), longest)
            for _ in batches:
                # Pausing as long as the batch took leaves at least half of the time to claims.
                now = time.monotonic()
                self._round, self._next_at = batches, now + max(now - began, _SHORTEST_PRUNE_PAUSE)
                break
        return self._next_at - time.monotonic()

    def _batches(self, ages: dict[str, float]) -> Iterator[None]:
        for state, seconds in workers.longest_retention(ages, using=self._using).items():
            rounds = self._rounds.setdefault(state, pruning.Rounds(state, _PRUNE_BATCH, using=self._using))
            for deleted in rounds.batches(timedelta(seconds=seconds)):
                metrics.increment("tenantfair_pruned_runs_total", deleted, state=state)
                yield


class Forwarder:
    """Forwards the runs of moved tenants in rounds. Each target has its own thread, and delays no other."""

    def __init__(self, own: WorkerConnections) -> None:
        self._connections = own
        self._rounds: dict[str, Future[None]] = {}
        self._failures: Counter[str] = Counter()
        self._next_at = 0.0

    @property
    def is_sending(self) -> bool:
        """Whether a round has begun, and `collect()` has not seen its end."""
        return bool(self._rounds)

    def collect(self) -> None:
        """Forget the rounds that have ended. Raise the error of a failed one if it is to be logged."""
        for target in [target for target, future in self._rounds.items() if future.done()]:
            ended = self._rounds.pop(target)
            self._failures[target] = 0 if ended.exception() is None else self._failures[target] + 1
            if is_logged(self._failures[target]):
                ended.result()

    def step(self) -> float:
        """Call `begin()` if it is due, and return the seconds until the next time."""
        if len(databases.aliases()) == 1:
            return math.inf
        self.collect()
        if (wait := self._next_at - time.monotonic()) > 0:
            return wait
        self._next_at = time.monotonic() + _FORWARD_ROUND_SECONDS
        self.begin()
        return _FORWARD_ROUND_SECONDS

    def begin(self) -> None:
        """Begin a round for each target that has runs waiting and no round under way."""
        routes = forwarding.pending(self._connections.alias)
        for target in {route.target for route in routes}.difference(self._rounds):
            to_target = [route for route in routes if route.target == target]
            self._rounds[target] = _in_thread(partial(self._send, to_target))

    def _send(self, routes: Sequence[Route]) -> None:
        with self._watched_connections():
            forwarding.forward(routes)

    @contextmanager
    def _watched_connections(self) -> Iterator[None]:
        """Install a connection to each database. Break all if no statement begins within one deadline."""
        deadlines: list[Deadline] = []

        def renew(execute: Callable[..., Any], *arguments: Any) -> Any:
            for deadline in deadlines:
                deadline.renew()
            return execute(*arguments)

        with ExitStack() as stack:
            for alias in databases.aliases():
                connection = stack.enter_context(self._connections.own(alias))
                stack.enter_context(connection.execute_wrapper(renew))
                session = partial(getattr, connection, "connection")
                deadlines.append(stack.enter_context(Deadline(session, self._connections.deadline_seconds)))
            yield


def _in_thread(call: Callable[[], T]) -> Future[T]:
    """Start a `tenants` callable or a forwarding round in a thread, where it delays no other step."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            try:
                returned = call()
            finally:
                connections.close_all()
        except BaseException as error:  # raised again by `future.result()`
            future.set_exception(error)
        else:
            future.set_result(returned)

    # A daemon, unlike the threads of an executor: a callable that hangs must not keep the process alive.
    threading.Thread(target=run, name="tenantfair-tenants", daemon=True).start()
    return future
