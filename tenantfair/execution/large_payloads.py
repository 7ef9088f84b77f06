"""Reads the payloads that a worker's claim has left out, so that only their own run waits for them."""

from __future__ import annotations

import logging
import threading
from contextlib import nullcontext

from tenantfair.claim.claiming import read_payloads
from tenantfair.claim.records import Lease
from tenantfair.core.errors import safe_error_text
from tenantfair.db import Database
from tenantfair.execution.connections.task import running
from tenantfair.execution.control import TaskInterrupted
from tenantfair.runs import Abandoned, Outcome, Released
from tenantfair.runs.notifying.log_facts import about
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.execution")


def completed(lease: Lease, using: str) -> Lease | Outcome:
    """Return `lease` with its payloads, or else an outcome that uses no attempt.

    It reads through this thread's connection, and waits for one as a task does.
    """
    database, own = Database(using), running.by_thread.get(threading.get_ident())
    try:
        with own.lending(database.connection) if own else nullcontext():
            found = read_payloads(database, [lease])
    except TaskInterrupted:
        found = {}
    except Exception as error:  # the project's backend may raise anything while it connects
        reason = safe_error_text(f"its arguments could not be read: {type(error).__name__}: {error}", 1024)
        facts = about("run_abandoned", lease)
        log_safely(logger, logging.WARNING, "Run %s abandoned: %s", lease.run_id, reason, extra=facts)
        # Not `Released`, which is due at once: the read may fail each time, as under a statement timeout.
        return Abandoned(lease, reason, "django.db.Error")
    return found.get(lease.run_id) or Released(lease, started=False)
