"""Settles the runs of a dead worker, in a short-lived child of its supervisor (decision 0048)."""

from __future__ import annotations

import os
import pickle
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from datetime import timedelta
from typing import Final
from uuid import UUID

from django.db import Error

from tenantfair import frameworks, policy
from tenantfair.claim.records import Lease
from tenantfair.execution.control import timeout_error
from tenantfair.execution.execute import fail_attempt
from tenantfair.models import Run
from tenantfair.monitoring import activity
from tenantfair.runs import Outcome, Released
from tenantfair.runs.attempts.isolating import Harm
from tenantfair.runs.reading import pages
from tenantfair.runs.successors import places
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.context import Context
from tenantfair.worker.databases import Databases
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.supervision.children import Death
from tenantfair.worker.system.lease_table import ALIVE_AT, UNSTARTED, Row
from tenantfair.worker.system.signals import StopRequests

# After this long, the remaining leases are left to expire.
_SECONDS: Final = 10.0


class Settler:
    """Reads the dead worker's lease tables from a file, and after them the outcomes that it has postponed."""

    def __init__(self, death: Death, descriptor: int) -> None:
        self._death = death
        self._tables = death.report.tables(descriptor)
        self._running = [row for table in self._tables.values() for row in table.running()]
        rest = os.pread(descriptor, os.fstat(descriptor).st_size, max(t.end for t in self._tables.values()))
        self._postponed: dict[UUID, Outcome] = {}
        with suppress(EOFError, pickle.UnpicklingError):  # there are none, or it died while it wrote them
            self._postponed = pickle.loads(rest)  # noqa: S301 - from our own worker

    def settle(self, config: WorkerConfig) -> bool:
        """Settle on all databases at once, and return whether that was done in time."""
        if self._death.cause == "frozen":
            for framework in frameworks.enabled().values():
                framework.preload()
        databases, pool = Databases(config, StopRequests()), ThreadPoolExecutor(len(self._tables))
        states = [databases.states[alias] for alias, table in self._tables.items() if table.rows()]
        done, late = wait([pool.submit(self._store, Context(databases, s, None)) for s in states], _SECONDS)
        for error in (errors := [*filter(None, (each.exception() for each in done))]):
            databases.log.warning("settling_failed", "Runs cannot be settled: %s", str(error).strip())
        return not (late or errors)

    def _store(self, context: Context) -> None:
        using, completer = context.config.using, Completer(context)
        rows = self._tables[using].rows()
        context.connections.probe()
        with context.config.naming_database(), context.connections.for_project(using):
            found = Run.objects.using(using).filter(run_id__in=[row.run_id for row in rows])
            leases = {run.run_id: _lease(run) for run in found.defer(*pages.PAYLOADS)}
            pairs = [(row, leases[row.run_id]) for row in rows if row.run_id in leases]
            # All marks first, because a run that is given back can start elsewhere at once.
            for row, lease in pairs:
                if harm := self._harm(row, using):
                    context.marks.add(lease, harm)
            most_starts = policy.get_default(using=using).max_attempts
            completer.start()
            # Timeouts last, because their reports run the project's code.
            for row, lease in sorted(pairs, key=lambda pair: self._has_timed_out(pair[0], using)):
                if lease.claim_token == row.token:
                    (held,) = context.leases.take([lease], have_threads=False)
                    completer.put(held, self._outcome(row, lease, using, most_starts), 0.0)
            context.leases.wait_until_empty(2 * _SECONDS)
            held_tokens = {lease.claim_token for lease in leases.values()}
            places.free(context.database, (row.token for row in rows if row.token not in held_tokens))
            completer.stop()
            completer.join(_SECONDS)
            context.activity.seal()
            with suppress(Error):  # the role may lack the right
                for _, tally in context.activity.sealed:
                    activity.record(tally, age=timedelta(), using=using)

    def _has_timed_out(self, row: Row, using: str) -> bool:
        # Any task may hold the GIL, so a limit that passed during the freeze counts only for a lone task.
        until = self._death.at if self._running == [row] else self._tables[using][ALIVE_AT]
        return self._death.cause == "frozen" and row in self._running and row.deadline <= until

    def _harm(self, row: Row, using: str) -> Harm | None:
        if self._death.cause == "stopped" or row not in self._running:
            return None
        has_frozen_it = self._death.cause == "frozen" and self._running == [row]
        return "blocked" if has_frozen_it or self._has_timed_out(row, using) else "suspected"

    def _outcome(self, row: Row, lease: Lease, using: str, most_starts: int) -> Outcome:
        if row.token in self._postponed:
            return self._postponed[row.token]
        if row.deadline == UNSTARTED:
            return Released(lease, started=False)
        if self._has_timed_out(row, using):
            worker_id, seconds = self._death.report.worker_id, time.time() - lease.claimed_at.timestamp()
            error = timeout_error(None)
            return fail_attempt(lease, error, using=using, worker_id=worker_id, seconds=max(seconds, 0.0))
        # A crash costs the suspects a start, but not the last one if it may have been another task's doing.
        is_alone = self._running in ([], [row])
        is_suspect = is_alone or (row in self._running and lease.attempt < most_starts)
        return Released(lease, started=self._death.cause == "crashed" and is_suspect, interrupted=True)


def _lease(run: Run) -> Lease:
    renamed = {
        "database": None,
        "isolation": None,
        "is_late": False,
        "has_waited_out": False,
        "progress": None,
        "attempt": run.claim_attempts,
        "abandons": run.claim_abandons,
        # Only the claim knew these two, and no outcome depends on them.
        "work_class": "admitted_ready",
        "eligible_at": run.claimed_at,
    }
    # A report of a timeout reads the payloads, and no other outcome needs them.
    renamed |= dict.fromkeys([*pages.PAYLOADS, "signals", "worker_ids"])
    return Lease._make(renamed[name] if name in renamed else getattr(run, name) for name in Lease._fields)
