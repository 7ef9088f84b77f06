"""The idle check and the sweep, which a worker runs between claims."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from tenantfair import databases, metrics
from tenantfair.claim import handovers
from tenantfair.claim.claiming import validate_queues
from tenantfair.db import prepared

SWEEP_SIZE: Final = 512


class Swept(NamedTuple):
    """The `after` of the next sweep, and how many tenants this one had to wake."""

    after: int
    lost: int


def next_claim_in(*, queues: Iterable[str] | None = None, using: str | None = None) -> float | None:
    """Return the seconds until a claim could be granted something: 0 if at once, None if not before a write.

    It only reads, locks nothing, and may answer too early, but never too late. A lease that has yet to expire
    does not count.
    """
    names = validate_queues(queues)
    params = {"queues": None if names is None else prepared.text_array(names)}
    rows = databases.default(using).prepared_rows("next_claim_in", params)
    return rows[0][0] if rows else None


def due_work_exists(*, queues: Iterable[str] | None = None, using: str | None = None) -> bool:
    """Return whether a claim could be granted anything. It locks nothing, and may wrongly say True."""
    return next_claim_in(queues=queues, using=using) == 0


def sweep(after: int = 0, *, limit: int = SWEEP_SIZE, using: str | None = None) -> Swept:
    """Wake what waits for a cancelled task that has stopped, and then do what `sweep_ring()` does."""
    list(handovers.pass_on_in_batches(databases.default(using)))
    return sweep_ring(after, limit=limit, using=using)


def sweep_ring(after: int = 0, *, limit: int = SWEEP_SIZE, using: str | None = None) -> Swept:
    """Wake the parked tenants that could start a run, among the next `limit` after ring position `after`.

    There are none unless a write bypassed the triggers. `tenantfair_lost_wakeups_total` counts them.
    Outside a transaction it also lets claims skip the dead rows that an old snapshot keeps.
    """
    database = databases.default(using)
    # Closing an era takes the claim's lock, which the caller's transaction would keep.
    params = {"after": after, "limit": limit, "own": database.connection.get_autocommit()}
    ((last, lost, has_older_era),) = database.prepared_rows("sweep", params)
    metrics.increment("tenantfair_lost_wakeups_total", lost)
    if has_older_era:
        database.execute("close_eras")
    return Swept(last, lost)
