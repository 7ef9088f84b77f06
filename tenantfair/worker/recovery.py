"""What a worker repairs after an outage, before it claims again (decision 0035).

No lease can be renewed during an outage. Without this repair, the first worker to reconnect after a long one
would take over runs that other workers are still running.
"""

from __future__ import annotations

from django.db import connections, transaction

from tenantfair.db.prepared import uuid_array
from tenantfair.sql import statement
from tenantfair.worker.leases import HeldLeases
from tenantfair.worker.sessions import WorkerConnections


def recover(
    connections_of: WorkerConnections,
    leases: HeldLeases,
    *,
    seconds: float,
    was_down: bool,
    lease_seconds: float,
) -> None:
    """Renew the leases that the outage has aged, and refund a claim whose answer was lost in it.

    `seconds` have passed since the database last answered this worker. Unless it `was_down`, only a
    connection was lost. A short loss renews nothing, so it cannot delay the takeover of a dead worker's runs.
    """
    is_long = seconds >= lease_seconds / 2
    if not (is_long or was_down):
        return
    alias = connections_of.alias
    with (
        connections_of.deadline("recovery"),
        transaction.atomic(alias),
        connections[alias].cursor() as cursor,
    ):
        cursor.execute(statement("recovery_lock"))
        if is_long:
            cursor.execute(statement("recovery_extend"), {"seconds": seconds})
        # The unanswered claim began at most one deadline before the outage was noticed.
        window = seconds + connections_of.deadline_seconds
        cursor.execute(statement("recovery_refund"), {"seconds": window, "held": uuid_array(leases.tokens())})
