"""Writes the marks that isolate a tenant's runs, from any thread of a worker."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from tenantfair.claim.records import Lease
from tenantfair.db import Database
from tenantfair.runs.attempts import isolating
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.worker.config import WorkerConfig, worker_log
from tenantfair.worker.connections.own import WorkerConnections


class Marks:
    """Each write opens a connection, because marks are rare.

    A write that fails is only logged: the next harm, or the next normal end, repeats it.
    """

    def __init__(self, config: WorkerConfig, connections: WorkerConnections) -> None:
        self.log = worker_log(config.worker_id)
        self._connections = connections

    def add(self, lease: Lease, harm: isolating.Harm) -> None:
        """Record what the run's task has done."""
        self._write(lease, partial(isolating.mark_tenant, lease, harm))

    def clear(self, lease: Lease) -> None:
        """Record that the run has ended normally."""
        self._write(lease, partial(isolating.clear_mark, lease))

    def _write(self, lease: Lease, write: Callable[[Database], None]) -> None:
        connections = self._connections
        try:
            with connections.own(), connections.deadline("isolation", affects_health=False):
                write(connections.database)
        except Exception as error:  # the project's backend may raise anything while it connects
            message = "The isolation of the tenant of run %s was not updated: %s"
            self.log.warning("mark_failed", message, lease.run_id, str(error).strip(), **run_facts(lease))
