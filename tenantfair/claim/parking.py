"""The idle check and the sweep, which a worker runs between claims."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from django.db import connections

from tenantfair import metrics
from tenantfair.claim.queues import validate_queues
from tenantfair.conf import get_settings
from tenantfair.db import prepared
from tenantfair.sql import load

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
    _, rows = prepared.fetch(
        connections[using or get_settings().database],
        load("next_claim_in"),
        {"queues": None if names is None else prepared.text_array(names)},
    )
    return rows[0][0] if rows else None


def due_work_exists(*, queues: Iterable[str] | None = None, using: str | None = None) -> bool:
    """Return whether a claim could be granted anything; reads only, locks nothing, may err towards True."""
    return next_claim_in(queues=queues, using=using) == 0


def sweep(after: int = 0, *, limit: int = SWEEP_SIZE, using: str | None = None) -> Swept:
    """Wake the parked tenants that could start a run, among the next `limit` after ring position `after`.

    It finds none unless a write bypassed the triggers. What it finds is counted in
    `tenantfair_lost_wakeups_total`.
    """
    _, (row,) = prepared.fetch(
        connections[using or get_settings().database], load("sweep"), {"after": after, "limit": limit}
    )
    swept = Swept(*row)
    metrics.increment("tenantfair_lost_wakeups_total", swept.lost)
    return swept
