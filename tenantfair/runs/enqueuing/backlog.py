"""Keeps each tenant's unfinished runs within its quota, `max_backlog`.

A backlog is the tenant's count plus the transaction's own writes. It is read without a lock, so transactions
that overlap can pass the quota together. It comes with a statement that the enqueue sends anyway, which takes
`params()`. What the database inserts or revives by itself, and what a move brings, never passes through here.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Self
from uuid import UUID

from tenantfair import databases, metrics
from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull, RunExists
from tenantfair.runs.new import Columns

_is_exempt: Final = ContextVar("tenantfair_is_exempt_from_quota", default=False)
_has_margin: Final = ContextVar("tenantfair_has_margin_above_quota", default=False)
# The margin is as large as the quota, but a small quota must leave room for an ordinary fan-out too.
_SMALLEST_MARGIN: Final = 1000


@contextmanager
def exempt() -> Iterator[None]:
    """Refuse no run in the block, because what it enqueues follows from work that was accepted."""
    before = _is_exempt.set(True)
    try:
        yield
    finally:
        _is_exempt.reset(before)


@contextmanager
def with_margin() -> Iterator[None]:
    """Raise the quota in the block, where accepted work splits itself up. It could do so without end."""
    before = _has_margin.set(True)
    try:
        yield
    finally:
        _has_margin.reset(before)


@dataclass(slots=True)
class _Backlog:
    """A row of `tenantfair_backlogs()`."""

    scope: str
    quota: int
    unfinished: int
    other: str | None
    has_left: bool | None
    shipment: str | None
    shipped: int
    receipts: list[str] | None

    def without_copies_on(self, other: _Backlog) -> int:
        """Return how many runs are unfinished, apart from those that a move has delivered and not deleted."""
        return self.unfinished - (self.shipped if self.shipment in (other.receipts or ()) else 0)


def default_param() -> dict[str, int | None]:
    """Return the parameter of every statement that reads a backlog."""
    return {"default_quota": get_settings().default_max_backlog}


def params(rows: Iterable[Columns]) -> dict[str, Any]:
    """Return the parameters of a statement that reads the backlogs of the tenants of `rows`."""
    return {"scope_keys": list({row.tenant_id or "" for row in rows}), **default_param()}


class Backlogs:
    """The backlogs of those tenants of an enqueue that may have a quota, from a statement's JSON."""

    def __init__(self, found: str | None) -> None:
        self._by_scope = {row["scope"]: _Backlog(**row) for row in json.loads(found or "[]")}

    @classmethod
    def read(cls, database: Database, rows: Iterable[Columns]) -> Self:
        """Read the backlogs of the tenants of `rows` by a statement of their own."""
        return cls(database.value("read_backlogs", params(rows)))

    def across_moves(self) -> Self:
        """Add the runs that moving and moved tenants have on their other database, if that answers.

        The quota is that of the database which a tenant has moved to, because it is edited there.
        """
        by_alias: dict[str, list[str]] = {}
        for scope, here in self._by_scope.items():
            if here.other and here.other in databases.aliases():
                by_alias.setdefault(here.other, []).append(scope)
        for alias, scopes in by_alias.items():
            read = partial(Database(alias).one, "read_backlogs", {"scope_keys": scopes, **default_param()})
            if (answer := databases.ask(alias, read)) is None:
                continue
            others = Backlogs(answer[0])._by_scope
            for scope in scopes:
                here, there = self._by_scope[scope], others.get(scope)
                if there is not None:
                    here.unfinished = here.without_copies_on(there) + there.without_copies_on(here)
                    here.quota = there.quota if here.has_left else here.quota
                elif here.has_left:
                    del self._by_scope[scope]
        return self

    def require_room(self, database: Database, rows: Sequence[Columns]) -> None:
        """Raise `BacklogFull` for the first tenant whose `rows` do not all fit.

        `RunExists` comes first, because a caller that repeats an enqueue must learn that its runs exist.
        """
        if not self._by_scope or _is_exempt.get():
            return
        for scope, number in Counter(row.tenant_id or "" for row in rows).items():
            if (backlog := self._by_scope.get(scope)) is None:
                continue
            margin = max(backlog.quota, _SMALLEST_MARGIN) if _has_margin.get() else 0
            if backlog.unfinished + number > backlog.quota + margin:
                if used := database.value("used_run_id", {"run_ids": [row.run_id for row in rows]}):
                    raise RunExists(used)
                metrics.increment("tenantfair_backlog_refusals_total")
                raise BacklogFull(scope or None, backlog.quota)

    def excess(self, rows: Sequence[Columns]) -> set[UUID]:
        """Return the ids of those `rows` that do not fit if each tenant's are taken in their order."""
        room = {scope: backlog.quota - backlog.unfinished for scope, backlog in self._by_scope.items()}
        left_out = set()
        for row in rows:
            if (scope := row.tenant_id or "") in room:
                room[scope] -= 1
                if room[scope] < 0:
                    left_out.add(row.run_id)
        return left_out
