"""Compares new runs with the records of the other databases that their tenants are or were on.

A run is always written where the map says, because it belongs to the caller's transaction there.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from uuid import UUID

from django.db import transaction

from tenantfair import databases
from tenantfair.db import Database
from tenantfair.exceptions import DatabasesUnavailable, RunExists
from tenantfair.policy import placement
from tenantfair.runs.enqueuing import unique_keys
from tenantfair.runs.new import Columns, Enqueued
from tenantfair.telemetry.logs import EventLog

log = EventLog(logging.getLogger("tenantfair.runs"))


class Arrival:
    """What the records say about runs that are about to be written to a database. With only one, nothing.

    Raises `RunExists` if one of `given_ids` is used on a database that the run's tenant has been on, and
    `DatabasesUnavailable` if such a database does not answer.
    """

    def __init__(self, database: Database, rows: Sequence[Columns], given_ids: Collection[UUID]) -> None:
        self._database = database
        self._rows = (
            [row for row in rows if row.tenant_id] if placement.is_one_of_many(database.alias) else []
        )
        tenants = {_tenant(row) for row in self._rows}
        self._records = placement.Records(tenants)
        self._elsewhere = self._find_homes(tenants)
        # By the id of each row that must not be written, the run that has its unique key.
        self.absorbed = self._find_holders()
        unabsorbed = (row for row in self._rows if row.run_id not in self.absorbed)
        self._require_unused([row for row in unabsorbed if row.run_id in given_ids])

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Make sure that runs which the block writes ahead of their tenant's move do not start here.

        They are forwarded to the tenant, as are those that reach a database which it has left.
        """
        if not self._elsewhere:
            yield
            return
        params = {"scope_keys": list(self._elsewhere), "aliases": list(self._elsewhere.values())}
        with transaction.atomic(using=self._database.alias):
            self._database.execute("mark_elsewhere", params)
            yield

    def _find_homes(self, tenants: set[str]) -> dict[str, str]:
        """Return the database of each tenant that only the map has placed here."""
        alias, records = self._database.alias, self._records
        homes = {tenant: records.home(tenant, alias) for tenant in tenants if not records.on(alias, tenant)}
        if records.silent and alias in homes.values():
            message = "A tenant is taken to be new on %s, although %s could not be asked about it"
            log.warning("placement_unchecked", message, alias, ", ".join(sorted(records.silent)))
        return {key: home for key, home in homes.items() if home != alias and placement.is_mapped(key, alias)}

    def _find_holders(self) -> dict[UUID, Enqueued]:
        """Find the unique keys of tenants in mid-move on their other databases.

        A run there could start before the caller commits, and miss its data. So in a transaction, as when
        that database is down, the new run is written, and the move lets it start before or after the other.
        The same goes for a debounced run, because the other may be running.
        """
        keyed = (row for row in self._rows if row.unique_key and not row.debounce_key)
        rows = [row for row in keyed if self._is_moving(_tenant(row))]
        if not rows or self._database.in_transaction:
            return {}
        holders: dict[unique_keys.Key, Enqueued] = {}
        for alias, some in self._by_other_database(rows).items():
            find = partial(unique_keys.find_runs, Database(alias), list(map(unique_keys.key_of, some)))
            holders |= databases.ask(alias, find) or {}
        return {row.run_id: holders[key] for row in rows if (key := unique_keys.key_of(row)) in holders}

    def _is_moving(self, tenant: str) -> bool:
        alias = self._database.alias
        if (record := self._records.on(alias, tenant)) is None:
            return tenant in self._elsewhere
        is_held = bool(record.moved_to or record.moving_from or record.held_on)
        return is_held and placement.is_mapped(tenant, alias)

    def _require_unused(self, rows: Sequence[Columns]) -> None:
        for alias, some in self._by_other_database(rows).items():
            if alias in self._records.silent:
                raise DatabasesUnavailable([alias], [])
            if used := Database(alias).value("used_run_id", {"run_ids": [row.run_id for row in some]}):
                raise RunExists(used)

    def _by_other_database(self, rows: Sequence[Columns]) -> dict[str, list[Columns]]:
        found: dict[str, list[Columns]] = {}
        for row in rows:
            for alias in self._records.linked(_tenant(row), self._database.alias)[1:]:
                found.setdefault(alias, []).append(row)
        return found


def _tenant(row: Columns) -> str:
    return row.tenant_id or ""
