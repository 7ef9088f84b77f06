"""Decides which database fires a tick for a tenant: the one that the tenant was on at the time of the tick.

Each database asks at a moment of its own, and all get the same answer, because a move records when the
tenant left (decision 0044). A run that is fired on a database after the tenant has left it is forwarded.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from datetime import datetime
from functools import partial
from typing import Any, Final, NamedTuple

from django.db import Error, InterfaceError

from tenantfair import databases
from tenantfair.db import Database
from tenantfair.periodic.inserting import without_waiting
from tenantfair.policy import placement

_SHORTEST_PAUSE: Final = 1.0
_LONGEST_PAUSE: Final = 30.0
_PAUSE_FACTOR: Final = 4


class _Stay(NamedTuple):
    """A row of periodic_stays.sql. `left_after` is the tenant's first departure since the tick."""

    has_left: bool
    is_recent: bool
    is_leaving: bool
    left_after: datetime | None

    @property
    def is_steady(self) -> bool:
        """Whether `has_left` held at the time of the tick too."""
        return not (self.is_recent or self.is_leaving or self.left_after)


class TenantMap:
    """The project's map. It may read a database, whose outage must not stop the ticks of the others."""

    def __init__(self) -> None:
        self._down_until = 0.0

    def get(self, scope_key: str, using: str | None = None) -> str | None:
        """Return what `databases.for_tenant()` does, or None while the map cannot reach its database."""
        if (began := time.monotonic()) < self._down_until and scope_key and not using:
            return None
        try:
            return databases.for_tenant(scope_key, using)
        except Error as error:
            if not databases.is_unreachable(error):
                raise
            # So that waiting for the map takes only a small part of the time.
            pause = _PAUSE_FACTOR * (time.monotonic() - began)
            self._down_until = time.monotonic() + min(max(pause, _SHORTEST_PAUSE), _LONGEST_PAUSE)
            return None


def split(using: str, mapped: Mapping[str, str | None], tick: datetime) -> tuple[list[str], set[str]]:
    """Return the tenants that get `tick` on the database `using`, and those of which that is not known yet.

    `mapped` is what the map says of each tenant. Other databases are asked only about tenants that are new,
    or are moving, or of which the map disagrees with this database.
    """
    movable = [tenant for tenant in mapped if placement.can_move(tenant, using)]
    stays = _read(using, movable, tick) if movable else {}
    if leaving := [tenant for tenant, stay in stays.items() if stay.is_leaving]:
        # The move may have been killed before it could do so.
        with without_waiting(database := Database(using)):
            database.execute("record_departure", {"scope_keys": leaving, "not_before": None})
    owners, doubtful = dict(mapped), {}
    for tenant in movable:
        if (stay := stays.get(tenant)) is None:
            if mapped[tenant] == using:
                doubtful[tenant] = using
        elif stay.is_steady and stay.has_left:
            del owners[tenant]
        elif stay.is_steady and mapped[tenant] in (using, None):
            owners[tenant] = using
        else:
            doubtful[tenant] = mapped[tenant] or using
    owners |= _ask(using, doubtful, tick)
    return [each for each in owners if owners[each] == using], {each for each in owners if not owners[each]}


def where_to_look(using: str, row: Mapping[str, Any], tenant_map: TenantMap) -> str | None:
    """Return the database at which to begin the search for a row's tenant, or None if its run stays here.

    A row moves with its last tick, so it fires once wherever its run goes.
    """
    if row["is_held"]:
        return None
    mapped = tenant_map.get(row["tenant"])
    if row["is_known"] and mapped in (using, None):
        return None
    if mapped is None:
        raise InterfaceError("the map of tenants cannot reach its database")
    return mapped


def _ask(using: str, mapped: Mapping[str, str], tick: datetime) -> dict[str, str | None]:
    """Return where each tenant was at `tick`; None if a database does not answer or a time is missing."""
    records = placement.Records(mapped)
    # Homes are read before departures, so that a move in between shows as a departure after the tick.
    homes: dict[str, tuple[str, set[str]]] = {}
    for tenant, start in mapped.items():
        records.on(using, tenant)
        records.ask(start, tenant)
        if start not in records.silent:
            homes[tenant] = records.home(tenant, start), {using, *records.linked(tenant, start)}
    answers = {
        alias: databases.ask(alias, partial(_read, alias, homes, tick))
        for alias in {alias for _, linked in homes.values() for alias in linked} - records.silent
    }
    stays = {alias: answer for alias, answer in answers.items() if answer is not None}
    owners: dict[str, str | None] = dict.fromkeys(mapped)
    for tenant, (home, linked) in homes.items():
        own = {alias: stays[alias][tenant] for alias in linked if tenant in stays.get(alias, ())}
        if linked <= stays.keys() and not any(stay.is_leaving for stay in own.values()):
            departures = [(stay.left_after, alias) for alias, stay in own.items() if stay.left_after]
            owners[tenant] = min(departures)[1] if departures else home
    return owners


def _read(alias: str, scope_keys: Collection[str], tick: datetime) -> dict[str, _Stay]:
    rows = Database(alias).rows("periodic_stays", {"scope_keys": list(scope_keys), "tick": tick})
    return {scope_key: _Stay(*columns) for scope_key, *columns in rows}
