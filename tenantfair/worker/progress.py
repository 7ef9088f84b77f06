"""Keeps the progress table in step with what a worker's tasks have reported."""

from __future__ import annotations

from uuid import UUID

from tenantfair.db import Database
from tenantfair.monitoring.workers import send_report
from tenantfair.runs.attempts.progress import Report
from tenantfair.worker.leases import HeldLeases


class ProgressWriter:
    """The reporter's part in progress. It sends no statement for a worker whose tasks report nothing."""

    def __init__(self, database: Database, leases: HeldLeases) -> None:
        self._database = database
        self._leases = leases
        # This worker's rows, by claim token and run id. None if the row may have been lost.
        self._stored: dict[tuple[UUID, UUID], Report | None] = {}
        self.needs_sweep = False

    def write(self) -> None:
        """Store the reports that have changed, and delete those of past leases, in one statement."""
        latest = {
            (held.lease.claim_token, held.lease.run_id): report
            for held in self._leases.to_renew()
            if (report := held.monitor.meter.latest) is not None
        }
        if latest == self._stored:
            return
        rows = [(*key, *report) for key, report in latest.items() if report != self._stored.get(key)]
        names = ("claim_token", "run_id", *Report._fields)
        params = {name: [row[index] for row in rows] for index, name in enumerate(names)}
        params["ended"] = [token for token, _ in self._stored.keys() - latest.keys()]
        # Set first: a write that raises may have committed.
        self.needs_sweep = True
        send_report(self._database, "progress_write", params)
        self._stored = dict(latest)

    def distrust(self) -> None:
        """Have the next `write()` store all reports. A crash loses writes, which do not wait for the disk."""
        self._stored = dict.fromkeys(self._stored)

    def sweep(self) -> None:
        """Delete the rows that any worker has left behind, if `needs_sweep` is set."""
        if self.needs_sweep:
            send_report(self._database, "progress_sweep", {})
            self.needs_sweep = False
