"""For a host's own tests: run what has been enqueued, in the test's thread and transaction.

def test_import(self):
    for_tenant(import_statement, "acme").enqueue(statement.pk)
    drain()
    self.assertEqual(Booking.objects.count(), 3)
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from django.db import connections
from psycopg.pq import TransactionStatus

from tenantfair import claim, policy, runs
from tenantfair.claim.base import Lease
from tenantfair.claim.queues import validate_queues
from tenantfair.conf import get_settings
from tenantfair.execution import execute
from tenantfair.execution.caches import SharedCaches
from tenantfair.runs import Outcome, Retry
from tenantfair.runs.log_facts import report_poisoned
from tenantfair.runs.outcomes import longest_retry_backoff
from tenantfair.tenant_schemas import schema_restored

logger = logging.getLogger("tenantfair.execution")

__all__ = ["drain"]

_BATCH = 32


def drain(
    *, using: str | None = None, limit: int = 1000, queues: Iterable[str] | None = None
) -> list[Outcome]:
    """Claim and run all that is due, by the same claim and policy as a worker; return the outcomes in order.

    Runs enqueued by tasks are run too; what is not due yet, a retry after its back-off included, stays: here
    the back-off is always the longest, where a worker's may be as good as none. More than `limit` attempts
    raise `RuntimeError`, for some run comes back for ever. Works inside `TestCase`: a task's statement that
    fails there takes back what that attempt wrote, so that the test can go on.

    `queues` limits it to those queues. Runs that a pause or a rate holds back stay queued.

    Tasks share the test's thread, database sessions and cache backends; a worker's resets are not made. Under
    django-tenants the test's schema is restored after each task.
    """
    alias = using if using is not None else get_settings().database
    names = validate_queues(queues)
    policy.synchronize(using=alias)
    outcomes: list[Outcome] = []
    for leases in _batches(alias, names):
        for lease in leases:
            if len(outcomes) == limit:
                raise RuntimeError(
                    f"drain() has run {limit} attempts and is not done; {lease.task_path} is due again"
                )
            outcomes.append(_run(lease, alias))
            runs.finish([_backed_off(outcomes[-1])], using=alias)
    return outcomes


def _backed_off(outcome: Outcome) -> Outcome:
    """Return the outcome, a retry with the longest back-off: a test must not depend on chance."""
    if isinstance(outcome, Retry) and outcome.delay is None:
        return replace(outcome, delay=longest_retry_backoff(outcome.lease.failures))
    return outcome


def _batches(alias: str, queues: list[str] | None) -> Iterator[Sequence[Lease]]:
    """Claim until a call grants nothing and reports that nothing is left, or locks block a whole lap."""
    since: tuple[int, int] | None = None
    while True:
        batch = claim.claim_due(_BATCH, using=alias, allow_in_transaction=True, queues=queues)
        for run in batch.poisoned:
            report_poisoned(logger, run, "drain")
        yield batch.leases
        if batch.call.outcomes:
            since = None
            continue
        laps, cursor = since = since or batch.call.before
        if batch.call.exhausted or (batch.call.was_blocked and batch.call.after >= (laps + 1, cursor)):
            return


def _run(lease: Lease, alias: str) -> Outcome:
    """Run one attempt; behind a savepoint in a transaction, where an error would break all that follows."""
    connection = connections[alias]
    # Not an atomic block: a task may open a durable one, which must not be nested.
    savepoint = connection.savepoint()
    with schema_restored():
        outcome = execute(lease, using=alias, worker_id="drain", caches=SharedCaches())
    if savepoint is None:
        return outcome
    status = connection.connection.info.transaction_status
    if connection.needs_rollback or status == TransactionStatus.INERROR:
        connection.set_rollback(False)
        connection.savepoint_rollback(savepoint)
    else:
        connection.savepoint_commit(savepoint)
    return outcome
