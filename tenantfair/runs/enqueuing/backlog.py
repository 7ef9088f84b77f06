"""Keeps each tenant's unfinished runs within its quota, `max_backlog`.

A backlog is the tenant's count plus the transaction's own writes. It comes with a statement that the enqueue
sends anyway, which takes `params()`. `tenantfair_mark_backlog` adds the runs of other open transactions.
What the database inserts or revives by itself, and what a move brings, never passes through here.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NoReturn, Self
from uuid import UUID

from tenantfair import databases, metrics
from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull, RunExists
from tenantfair.runs.new import Columns
from tenantfair.utils.context_variables import override

_is_exempt: Final = ContextVar("tenantfair_is_exempt_from_quota", default=False)
_has_margin: Final = ContextVar("tenantfair_has_margin_above_quota", default=False)
# The margin is as large as the quota, but a small quota must leave room for an ordinary fan-out too.
_SMALLEST_MARGIN: Final = 1000
# What `tenantfair_mark_inserted` names in its error.
CONSTRAINT: Final = "tenantfair_quota"


@contextmanager
def exempt() -> Iterator[None]:
    """Refuse no run in the block, because what it enqueues follows from work that was accepted."""
    with override(_is_exempt, True):
        yield


def with_margin() -> AbstractContextManager[None]:
    """Raise the quota in the block, where accepted work splits itself up. It could do so without end."""
    return override(_has_margin, True)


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
    # How many of `unfinished` are on the other database.
    elsewhere: int = 0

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
                    total = here.without_copies_on(there) + there.without_copies_on(here)
                    here.elsewhere, here.unfinished = total - here.unfinished, total
                    here.quota = there.quota if here.has_left else here.quota
                elif here.has_left:
                    del self._by_scope[scope]
        return self

    def require_room(self, database: Database, rows: Sequence[Columns]) -> None:
        """Raise `BacklogFull` for the first tenant whose `rows` do not all fit beside its committed runs."""
        for scope, number in self._counted(rows).items():
            if self._by_scope[scope].unfinished + number > self._limit(scope):
                self._refuse(database, scope, rows)

    def mark(self, database: Database, rows: Sequence[Columns], *, are_inserted: bool = False) -> None:
        """Show `rows` to other enqueues until the transaction ends, or raise `BacklogFull` beside theirs."""
        if numbers := self._counted(rows):
            params = {
                "scopes": list(numbers),
                "added": [0 if are_inserted else number for number in numbers.values()],
                "limits": [self._limit(scope) - self._by_scope[scope].elsewhere for scope in numbers],
            }
            if (scope := database.value("mark_backlogs", params)) is not None:
                self._refuse(database, scope, () if are_inserted else rows)

    def _counted(self, rows: Sequence[Columns]) -> Counter[str]:
        """Return the number of `rows` of each tenant to which a quota applies."""
        scopes = (row.tenant_id or "" for row in rows) if self._by_scope and not _is_exempt.get() else ()
        return Counter(scope for scope in scopes if scope in self._by_scope)

    def _limit(self, scope: str) -> int:
        quota = self._by_scope[scope].quota
        return quota + (max(quota, _SMALLEST_MARGIN) if _has_margin.get() else 0)

    def _refuse(self, database: Database, scope: str, rows: Sequence[Columns]) -> NoReturn:
        # A caller that repeats an enqueue must learn that its runs exist.
        if rows and (used := database.value("used_run_id", {"run_ids": [row.run_id for row in rows]})):
            raise RunExists(used)
        metrics.increment("tenantfair_backlog_refusals_total")
        raise BacklogFull(scope or None, self._by_scope[scope].quota)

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
