"""Keeps a process that has just connected from taking leases that only an outage has aged (decision 0035)."""

from __future__ import annotations

import logging

from tenantfair.db import Database
from tenantfair.telemetry.logs import EventLog

log = EventLog(logging.getLogger("tenantfair.leases"))


def spare_leases(database: Database, *, after_outage: bool = False) -> float:
    """Give silent workers time to renew their leases, once. Return its seconds, or 0 if none needs it.

    A process that was not there cannot tell an outage from the death of all workers. So call this before
    acting on an expired lease. The holder must have left a report, unless the caller has itself waited for
    the database, as `after_outage` says.
    """
    with database.read_committed():
        workers, reported_at = (
            database.one("last_reports") if database.value("may_read_workers") else ([], None)
        )
        params = {"workers": workers, "reported_at": reported_at, "of_anyone": after_outage}
        count, seconds, spared_at = database.one("spare_leases", params)
        if not count:
            return 0.0
        database.execute("note_spared", {"spared_at": spared_at})
    message = "%d leases may have aged in an outage; their workers get %g s to renew them"
    log.warning("leases_spared", message, count, seconds)
    return float(seconds)
