"""Finds where tenants are, by the databases' own records (decision 0044).

A tenant's record on a database is its partition. The host's map only says where to begin reading, and where a
tenant goes that no database knows. With one database nothing is read.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import NamedTuple

from tenantfair import databases
from tenantfair.db import Database
from tenantfair.db.transactions import has_broken_transaction


class Record(NamedTuple):
    """The other databases that a tenant's partition names. Decision 0044 says what each field means."""

    moved_to: str | None
    moving_from: str | None
    held_on: str | None
    received: list[str]

    def links_to(self, alias: str) -> bool:
        """Return whether the tenant has moved, or is moving, between this database and `alias`."""
        return alias in {self.moved_to, self.moving_from, self.held_on, *self.received}


def locate(scope_key: str | None, using: str | None = None) -> str:
    """Return `using`, or else the alias of the database that a tenant is on."""
    return locate_many([scope_key or ""], using)[scope_key or ""]


def locate_many(scope_keys: Iterable[str], using: str | None = None) -> dict[str, str]:
    """Return `locate()` of each tenant, from at most one statement per database."""
    mapped = {scope_key: databases.for_tenant(scope_key, using) for scope_key in scope_keys}
    if using:
        return mapped
    records = Records(mapped)
    return {scope_key: records.home(scope_key, alias) for scope_key, alias in mapped.items()}


def locate_leases(scope_key: str | None) -> str:
    """Return the database that has a tenant's running runs: the source, until its move has finished."""
    scope_key = scope_key or ""
    records = Records([scope_key])
    home = records.home(scope_key, databases.for_tenant(scope_key))
    record = records.ask(home, scope_key) if can_move(scope_key, home) else None
    return str(record.moving_from) if record and record.moving_from in databases.aliases() else home


def is_mapped(scope_key: str, alias: str) -> bool:
    """Return whether the map names `alias`. If not, the caller has overridden the map with `using`."""
    try:
        return databases.for_tenant(scope_key) == alias
    except Exception as error:  # the host's map need not know a tenant that is placed with `using`
        if has_broken_transaction(error):
            raise
        return False


def can_move(scope_key: str | None, alias: str) -> bool:
    """Return whether a scope on `alias` can also have records on other databases."""
    return bool(scope_key) and is_one_of_many(alias)


def is_one_of_many(alias: str) -> bool:
    """Return whether `alias` is one of several databases that hold tenants."""
    aliases = databases.aliases()
    return len(aliases) > 1 and alias in aliases


class Records:
    """The records of some tenants. Each database is read when it is first needed, and only once.

    `start` is the database that the caller is about to use. Its errors are raised. Any other database that
    does not answer is added to `silent`, so that it stops no tenant that is not on it.
    """

    def __init__(self, scope_keys: Iterable[str]) -> None:
        self._scope_keys = list(scope_keys)
        self._read: dict[str, dict[str, Record]] = {}
        self.silent: set[str] = set()

    def on(self, start: str, scope_key: str) -> Record | None:
        """Return a tenant's record on `start`."""
        if start not in self._read:
            self._read[start] = self._fetch(start)
        return self._read[start].get(scope_key)

    def ask(self, alias: str, scope_key: str) -> Record | None:
        """Return a tenant's record on another database; None also if that does not answer."""
        if alias not in self._read and alias not in self.silent:
            if (answer := databases.ask(alias, partial(self._fetch, alias))) is None:
                self.silent.add(alias)
            else:
                self._read[alias] = answer
        return self._read.get(alias, {}).get(scope_key)

    def home(self, scope_key: str, start: str) -> str:
        """Return the database that a tenant is on, or `start` if none knows it.

        That is the source of a move until starts have stopped there, and then the target, held or not.
        """
        if not can_move(scope_key, start):
            return start
        if self.on(start, scope_key) is not None:
            return self._follow(scope_key, start)
        # A backend with a database of its own puts any tenant's runs there.
        bound = databases.backends_aliases().values()
        for alias in () if start in bound else databases.aliases():
            if alias not in bound and self.ask(alias, scope_key) is not None:
                home = self._follow(scope_key, alias)
                if self.ask(home, scope_key) is not None or home in self.silent:
                    return home
        return start

    def linked(self, scope_key: str, start: str) -> list[str]:
        """Return `start`, the tenant's home, and all databases that moves link to them."""
        if not can_move(scope_key, start):
            return [start]
        found = list(dict.fromkeys([start, self.home(scope_key, start)]))
        for alias in found:
            if (record := self.ask(alias, scope_key)) is not None:
                found += [each for each in databases.aliases() if record.links_to(each) and each not in found]
        return found

    def _follow(self, scope_key: str, alias: str) -> str:
        path = [alias]
        while (following := self._next(scope_key, path[-1])) is not None:
            if following in path:
                # A reversal was killed, and each side waits for the other. All readers must choose alike.
                return min(path[path.index(following) :])
            path.append(following)
        return path[-1]

    def _next(self, scope_key: str, alias: str) -> str | None:
        """Return the database to which the record on `alias` points, or None if the tenant is there."""
        if (record := self.ask(alias, scope_key)) is None:
            return None
        if record.moved_to in databases.aliases():
            return record.moved_to
        if (source := record.moving_from) is None or source not in databases.aliases():
            return None
        if (origin := self.ask(source, scope_key)) is None:
            return source if source in self.silent else None
        return None if origin.moved_to == alias else source

    def _fetch(self, alias: str) -> dict[str, Record]:
        rows = Database(alias).rows("read_placement", {"scope_keys": self._scope_keys})
        return {scope_key: Record(*columns) for scope_key, *columns in rows}
