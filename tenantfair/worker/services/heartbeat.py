"""Renews the held leases, all in one statement, four times per lease.

It waits for no lock. A locked row is tried again every 50 ms, so a lease that has aged during a long
transaction is renewed soon after that transaction ends.

Between renewals it reads whether the runs of long tasks are still this worker's, so that a cancelled one is
stopped without waiting for the next heartbeat. While the worker claims no more, it also reads whether work is
due, for the worker's health.
"""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from uuid import UUID

from django.db import Error

from tenantfair import claim, metrics
from tenantfair.runs.attempts.leases import extend
from tenantfair.runs.successors import places
from tenantfair.utils.jitter import jittered
from tenantfair.worker import lost_leases
from tenantfair.worker.connections.availability import HEARTBEAT
from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.renewals import BEATS_PER_LEASE
from tenantfair.worker.services.base import Service
from tenantfair.worker.waiting import backoff

_LONGEST_STATEMENT: Final = 1000
_SKIPPED_SECONDS: Final = 0.05
# How soon a worker notices that the run of a task has been cancelled.
_CHECK_SECONDS: Final = 1.0


class Heartbeat(Service):
    """Renews at the interval that the settings give, or more often if the domain's lease is shorter.

    Another worker's start can shorten the lease.
    """

    name = HEARTBEAT
    may_be_abandoned = True

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._leases = context.leases
        self._interval = self.config.settings.heartbeat_seconds
        # When the next renewal of all leases is due. Also by the wall clock, because the monotonic one
        # stands still while the machine sleeps.
        self._due_at = 0.0
        self._due_by_wall_clock = math.inf
        self._is_new = True
        # The leases whose rows were locked at their last renewal.
        self._skipped: list[HeldLease] = []
        self.answered_at = time.monotonic()
        # Since when work has been due that the worker has free threads for, but no longer claims.
        self.neglects_since = math.inf

    def run(self) -> None:
        """Renew until `stop()`, first after one interval."""
        self._schedule_renewal()
        super().run()

    def _pause(self) -> float:
        if self._is_new:
            return 0.0
        pause = jittered(_SKIPPED_SECONDS if self._skipped else _CHECK_SECONDS)
        return min(self._due_at - time.monotonic(), pause)

    def _step(self) -> None:
        if self._is_new:
            self._is_new = False
            # The server may be full by the first renewal. If it is now, that renewal reports it.
            with suppress(Error), self.context.connections.deadline(HEARTBEAT, factor=0.5):
                self.context.database.connection.ensure_connection()
        is_shortened = self.context.state.lease_seconds < self._leases.lease_seconds and not self._failures
        if (
            is_due := is_shortened
            or time.monotonic() >= self._due_at
            or time.time() >= self._due_by_wall_clock
        ):
            action = self.renew
        elif self._skipped:
            action = self.renew_skipped
        elif not self._failures and self._long_running():
            action = self.check
        else:
            return
        # Half the usual time, so that a deaf connection is replaced before the next renewal is due.
        with self.context.connections.deadline(HEARTBEAT, factor=0.5):
            action()
        self._failures = 0
        self.context.availability.succeeded(HEARTBEAT)
        # Update the health time only after a successful query.
        self.answered_at = time.monotonic()
        if is_due:
            self._schedule_renewal()

    def _on_error(self, error: Exception) -> None:
        if isinstance(error, Error):
            self.context.availability.failed(HEARTBEAT, error)
            self.context.database.connection.close()
        self._skipped = []
        metrics.increment("tenantfair_worker_events_total", event="heartbeat_error")
        if self._count_failure():
            message = "Leases were not renewed: %s"
            if isinstance(error, Error):
                self.log.warning("heartbeat_failed", message, str(error).strip())
            else:
                self.log.error("heartbeat_failed", message, type(error).__name__, exc_info=error)
        self._schedule_renewal()

    def _schedule_renewal(self) -> None:
        if self._failures:
            pause = backoff(self._failures, longest=min(self._interval, self.config.interval))
        else:
            pause = jittered(self._interval)
        self._due_at, self._due_by_wall_clock = time.monotonic() + pause, time.time() + pause

    def renew(self) -> None:
        """Renew every lease held now, and mark those that are no longer this worker's."""
        began = time.monotonic()
        self._extend(self._leases.to_renew())
        lost = [held for held in self._leases.unconcluded() if held.monitor.lost.is_set()]
        places.renew(self.context.database, (held.lease.claim_token for held in lost if held.keeps_place))
        self._leases.lease_seconds = seconds = self.context.state.note_renewal()
        self._interval = min(self.config.settings.heartbeat_seconds, seconds / BEATS_PER_LEASE)
        if self.context.watchdog:
            # The start, not the end: a lease that was claimed meanwhile has not been renewed.
            self.context.watchdog.renewed(began)

    def renew_skipped(self) -> None:
        """Renew the leases that were locked at the last renewal and are still held."""
        self._extend([held for held in self._leases.to_renew() if held in self._skipped])

    def check(self) -> None:
        """Mark the leases of long tasks that are no longer this worker's, and look for neglected work."""
        lost_leases.check(self.context, self._long_running())
        is_neglecting = (
            self.context.state.dispatcher_wakeup.is_stopped
            and self.context.threads.free > 0
            and claim.next_claim_in(queues=self.config.queues, using=self.config.using) == 0
        )
        self.neglects_since = min(self.neglects_since, time.monotonic()) if is_neglecting else math.inf

    def _long_running(self) -> list[HeldLease]:
        before = time.monotonic() - _CHECK_SECONDS
        return [held for held in self._leases.to_renew() if not held.ended and held.taken_at <= before]

    def _extend(self, to_renew: Sequence[HeldLease]) -> None:
        skipped: list[HeldLease] = []
        for batch in _batches(to_renew):
            leases = [held.lease for held in batch.values()]
            ours = extend(leases, using=self.config.using)
            skipped += [held for run_id, held in batch.items() if run_id in ours and not ours[run_id]]
            lost_leases.mark(self.context, [held for run_id, held in batch.items() if run_id not in ours])
        self._skipped = skipped


def _batches(to_renew: Sequence[HeldLease]) -> list[dict[UUID, HeldLease]]:
    """Split into statements that name each run once: a run lost and claimed again is held here twice."""
    batches: list[dict[UUID, HeldLease]] = []
    for held in to_renew:
        run_id = held.lease.run_id
        for batch in batches:
            if run_id not in batch and len(batch) < _LONGEST_STATEMENT:
                batch[run_id] = held
                break
        else:
            batches.append({run_id: held})
    return batches
