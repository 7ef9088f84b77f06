"""Finishes the handovers of serial keys that a commit had to leave, and reads who waits for whom.

The rule itself is `tenantfair_give_keys`, which runs at each commit (decision 0053).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final
from uuid import UUID

from django.db.models import Q, QuerySet

from tenantfair import databases
from tenantfair.db import Database, plans
from tenantfair.models import Partition, Run
from tenantfair.runs.successors import places

# The runs behind a holder are counted up to this number.
BEHIND_LIMIT: Final = 10_000


def in_order(runs: QuerySet[Run], scope_key: str, serial_key: str) -> QuerySet[Run]:
    """Return the unfinished runs of a key from its index, the holder first."""
    of_key = runs.filter(scope_key=scope_key, serial_key=serial_key, finished_at=None)
    return of_key.order_by("key_held_since", "enqueued_at", "id")


def last_first(runs: QuerySet[Run], ids: Iterable[int]) -> list[int]:
    """Return those of the `ids` of `runs` that wait for a key, in the reverse of the order of their turns."""
    if not (wanted := set(ids)):
        return []
    behind = runs.filter(serial_key__isnull=False, key_held_since=None, finished_at=None)
    with plans.index_scans_only(runs.db):
        ordered = dict.fromkeys(behind.order_by("-enqueued_at", "-pk").values_list("pk", flat=True))
    return [pk for pk in ordered if pk in wanted]


def run_in_front(database: Database, run: Run) -> UUID | None:
    """Return the run that holds the key for which `run` waits, or gets it next. None if that is `run`."""
    key = str(run.serial_key)
    with plans.index_scans_only(database.alias):
        runs = in_order(Run.objects.using(database.alias), run.scope_key, key)
        first, held_since = runs.values_list("run_id", "key_held_since").first() or (None, None)
    if held_since is None:
        held = places.of_tenant(database, run.scope_key)
        first = next((run_id for run_id, its_key in held.items() if its_key == key), first)
    return None if first == run.run_id else first


def is_held_for_move(database: Database, scope_key: str) -> bool:
    """Return whether a move keeps the tenant's keys from passing to new runs."""
    held = Q(moving_from__isnull=False) | Q(move_state__has_key="held_on")
    tenant = Partition.objects.using(database.alias).filter(held, scope_key=scope_key)
    return len(databases.aliases()) > 1 and tenant.exists()


def count_behind(database: Database, holders: Sequence[int]) -> int:
    """Count the runs that wait for the keys of these runs, given by primary key, up to `BEHIND_LIMIT`."""
    return database.value("count_behind", {"ids": list(holders), "limit": BEHIND_LIMIT}) if holders else 0
