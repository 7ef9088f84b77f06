"""A worker, or some of its services alone, in threads of the test's own process."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace
from queue import SimpleQueue
from typing import Any

from tenantfair.claim.records import Lease
from tenantfair.conf import get_settings
from tenantfair.runs import Outcome
from tenantfair.signals import claim_observed
from tenantfair.worker import Worker
from tenantfair.worker.config import Position, WorkerConfig
from tenantfair.worker.context import Context
from tenantfair.worker.databases import Databases
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.pacing import Queued
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.services.dispatcher import Dispatcher
from tenantfair.worker.services.executor import Executor
from tenantfair.worker.startup.reserve_split import part_of
from tenantfair.worker.system.signals import StopRequests
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread

# Long enough that whatever a test sees happen was asked for, and not the timer's doing.
# Seconds. A pause is a random part of its interval: of an hour, one in 3,600 would end within a second.
NEVER = 1e9
# Shared by all contexts, because each has a pipe that only a worker's `run()` closes.
_REQUESTS = StopRequests()


def until(condition: Callable[[], Any], what: str) -> Any:
    """Return the first true value of `condition()`."""
    deadline = time.monotonic() + LONGEST_WAIT_SECONDS
    while not (found := condition()):
        assert time.monotonic() < deadline, f"never happened: {what}"
        time.sleep(0.005)
    return found


@contextmanager
def running(worker: Worker) -> Iterator[Future[int]]:
    """Run `worker` in a thread; the future is its exit code. It is stopped at the end of the block."""
    code = in_django_thread(worker.run)
    try:
        yield code
    finally:
        worker.stop()
        if not (has_drained := worker.finished.wait(LONGEST_WAIT_SECONDS)):
            worker.stop()  # by force, or it would claim the runs of later tests
            worker.finished.wait(LONGEST_WAIT_SECONDS)
        _end_services(worker)
        assert has_drained


def _end_services(worker: Worker) -> None:
    """Stop the threads that a worker leaves to the end of its process when it has not drained."""
    services = [service for runtime in worker._runtimes for service in runtime._services]
    if not all(service.is_stopping for service in services):
        worker._close(0)  # without waiting for tasks and receivers, which the test may still hold up
        assert all(service.join(LONGEST_WAIT_SECONDS) for service in services)


def run_until_idle(**options: Any) -> int:
    """Run a worker in this thread until nothing is due; return its exit code."""
    return Worker(until_idle=True, **{"listen": False, "interval": 0.05, **options}).run()


def worker_context(
    *,
    using: str = "default",
    threads: int = 1,
    heartbeat_seconds: float | None = None,
    position: Position | None = None,
    **options: Any,
) -> Context:
    """Return the context of a worker on one database, without a watchdog. `options` go to its config."""
    settings = get_settings()
    defaults = {"worker_id": "tested", "interval": NEVER, "until_idle": False, "max_tasks": None}
    config = WorkerConfig(
        settings=replace(settings, heartbeat_interval=heartbeat_seconds or settings.heartbeat_interval),
        using=using,
        aliases=(using,),
        concurrency=threads,
        drain_timeout=0.0,
        listen=True,
        health_file=None,
        metrics_address=None,
        **defaults | options,
    )
    databases = Databases(part_of(config, position) if position else config, _REQUESTS)
    return Context(databases, databases.states[using], None)


def hold(context: Context, lease: Lease) -> HeldLease:
    """Hold `lease` as the dispatcher does, with a thread if one is free."""
    return context.leases.take([lease], have_threads=context.threads.take(1) == 1)[0]


def store(outcome: Outcome, worker_id: str = "stores") -> None:
    """Store `outcome` as a worker does, and return once the worker is done with its lease."""
    context = worker_context(worker_id=worker_id)
    context.connections.probe()
    completer = Completer(context)
    completer.put(hold(context, outcome.lease), outcome, 0.0)
    ended = in_django_thread(completer.run)
    try:
        until(lambda: len(context.leases) == 0, "the outcome is settled")
    finally:
        completer.stop()
        ended.result(timeout=LONGEST_WAIT_SECONDS)


@contextmanager
def logging_that_raises(name: str) -> Iterator[None]:
    """Let each record of logger `name` be met by a host's filter that wants what only web requests have."""

    def spoil(record: logging.LogRecord) -> bool:
        raise SystemExit("a record without a request")

    logging.getLogger(name).addFilter(spoil)
    try:
        yield
    finally:
        logging.getLogger(name).removeFilter(spoil)


class ExecutorRig(Completer):
    """An executor, and a completer that hands its outcomes to the test and stores none."""

    def __init__(self) -> None:
        super().__init__(worker_context())
        self.executor = Executor(self.config)
        self.outcomes: SimpleQueue[Outcome] = SimpleQueue()

    def launch(self, lease: Lease) -> None:
        self.executor.launch(hold(self.context, lease), self)

    def put(self, held: HeldLease, outcome: Outcome, seconds: float) -> None:
        self.context.leases.end(held)
        self.context.leases.drop(held)
        self.outcomes.put(outcome)

    def next_outcome(self) -> Outcome:
        return self.outcomes.get(timeout=LONGEST_WAIT_SECONDS)


class DispatcherRig:
    """A dispatcher with `threads` threads, whose launches the test sees and ends. It acts as the executor."""

    def __init__(self, *, threads: int, **options: Any) -> None:
        self.context = worker_context(threads=threads, **options)
        self.live: list[HeldLease] = []
        self.launched: list[Lease] = []
        self.demands: list[int] = []
        self.results: list[str] = []
        self.dispatcher = Dispatcher(self.context, self, Completer(self.context))
        self._polled = threading.Event()
        poll = self.dispatcher._step_safely

        def poll_and_tell() -> None:
            poll()
            self._polled.set()

        self.dispatcher._step_safely = poll_and_tell

    def launch(self, held: HeldLease, completer: Completer) -> None:
        self.live.append(held)
        self.launched.append(held.lease)

    def expect(self, leases: list[HeldLease]) -> None:
        """Do nothing: no run is isolated here."""

    def queued(self) -> Queued:
        return Queued()

    def discard_sessions(self) -> None:
        """Do nothing: no task runs here."""

    def _observe(self, *, demand: int, result: str, **_: Any) -> None:
        self.demands.append(demand)
        self.results.append(result)

    @property
    def ended(self) -> bool:
        """Whether the dispatcher's thread has ended."""
        return self._ended.done()

    def end_tasks(self, count: int) -> list[HeldLease]:
        """Let `count` live tasks end, and return their leases, whose outcomes are then being stored."""
        ended = [self.live.pop() for _ in range(count)]
        for held in ended:
            self.context.leases.end(held)
        return ended

    def exit_one(self) -> None:
        """Let one live task end and its outcome be stored, which wakes the dispatcher."""
        self.context.leases.drop(*self.end_tasks(1))

    def resize(self, threads: int) -> None:
        """Change the number of threads, which no worker does."""
        pool = self.context.threads.pool
        with pool._lock:
            pool.idle += threads - pool.size
            pool.size = threads

    def until_polled(self) -> None:
        """Return when the first poll is over: until then it would claim for a thread that becomes free."""
        assert self._polled.wait(LONGEST_WAIT_SECONDS)

    def until_launched(self, count: int) -> None:
        until(lambda: len(self.launched) >= count, f"{count} leases are launched")

    def __enter__(self) -> DispatcherRig:
        claim_observed.connect(self._observe)
        self._ended = in_django_thread(self.dispatcher.run)
        return self

    def __exit__(self, *_: object) -> None:
        self.dispatcher.stop()
        self._ended.result(timeout=LONGEST_WAIT_SECONDS)
        claim_observed.disconnect(self._observe)


class Gates:
    """Named events that tasks of the test's own process wait at and signal."""

    def __init__(self) -> None:
        self._events: dict[str, threading.Event] = {}
        self._lock = threading.Lock()

    def __getitem__(self, name: str) -> threading.Event:
        with self._lock:
            return self._events.setdefault(name, threading.Event())

    def wait(self, name: str) -> None:
        assert self[name].wait(LONGEST_WAIT_SECONDS), f"nobody opened {name}"


GATES = Gates()
