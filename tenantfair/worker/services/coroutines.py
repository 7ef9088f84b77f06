"""Sends the leases of coroutine tasks to the shared event loop, and all others to a thread."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from asgiref.sync import iscoroutinefunction

from tenantfair.claim.records import Lease
from tenantfair.core.task_paths import UnknownTask, find_task
from tenantfair.execution.connections import pools
from tenantfair.execution.connections.store import IdleSessions
from tenantfair.execution.interrupting import in_thread
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.utils.own_connections import close_own_connections
from tenantfair.worker.config import WorkerConfig, worker_log
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.loop.host import Host
from tenantfair.worker.loop.spares import Spares
from tenantfair.worker.loop.stalls import Guest
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.task_processes.isolator import Isolator


class Coroutines:
    """Starts the loop at the first need, and another if that one was given up."""

    def __init__(
        self,
        config: WorkerConfig,
        isolator: Isolator,
        to_thread: Callable[[HeldLease, Completer], None],
        store: IdleSessions,
    ) -> None:
        self.log = worker_log(config.worker_id)
        self.spares = Spares(pools.turns_for_loop(config.aliases), store)
        self._config = config
        self._isolator = isolator
        self._to_thread = to_thread
        self._lock = threading.Lock()
        self._hosts: list[Host] = []
        # By path: whether each imported task runs on the loop, and the leases that wait for an import.
        self._is_for_loop: dict[str, bool] = {}
        self._importing: dict[str, list[tuple[HeldLease, Completer]]] = {}

    def launch(self, held: HeldLease, completer: Completer) -> None:
        """Start `held` on the loop or in a thread. It does not wait for the import of the task."""
        path = held.lease.task_path
        if held.lease.is_late or self._isolator.distrusts(held.lease):
            self._to_thread(held, completer)
            return
        with self._lock:
            if (is_for_loop := self._is_for_loop.get(path)) is None:
                is_first = path not in self._importing
                self._importing.setdefault(path, []).append((held, completer))
        if is_for_loop is not None:
            (self._to_loop if is_for_loop else self._to_thread)(held, completer)
        elif is_first:
            in_thread(self._import, held.lease)

    def give_back_unstarted(self) -> None:
        with self._lock:
            waiting, self._importing = self._importing, {}
        for jobs in waiting.values():
            for held, completer in jobs:
                completer.give_back(held)
        for host in self._hosts:
            host.give_back_unstarted()

    def stop(self, seconds: float) -> bool:
        """Close the loop after its last attempt; return False if that takes longer than `seconds`."""
        deadline = time.monotonic() + seconds
        for host in self._hosts:
            host.close()
        have_ended = [host.join(max(deadline - time.monotonic(), 0.0)) for host in self._hosts]
        return all(have_ended)

    def _import(self, lease: Lease) -> None:
        path, is_for_loop = lease.task_path, False
        try:
            is_coroutine = iscoroutinefunction(find_task(path).func)
            self._is_for_loop[path] = is_for_loop = is_coroutine and not self._isolator.is_requested(lease)
        except UnknownTask:
            pass  # a thread tries again, and abandons the run
        finally:
            close_own_connections()
            with self._lock:
                waiting = self._importing.pop(path, [])
            for held, completer in waiting:
                try:
                    (self._to_loop if is_for_loop else self._to_thread)(held, completer)
                except (RuntimeError, OSError):  # the system has no thread or no file descriptor
                    message, facts = "Run %s could not be started and is released", run_facts(held.lease)
                    self.log.error("launch_failed", message, held.lease.run_id, exc_info=True, **facts)
                    completer.give_back(held)

    def _to_loop(self, held: HeldLease, completer: Completer) -> None:
        guest = Guest(held, completer.context)
        with self._lock:
            if not (self._hosts and self._hosts[-1].launch(guest, completer.conclude)):
                host = Host(self._config, self.spares)
                self._hosts = [*(old for old in self._hosts if not old.join(0)), host]
                host.launch(guest, completer.conclude)
