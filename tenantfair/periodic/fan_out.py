"""Gives one tick of an entry to its tenants in pieces, each tenant at most once.

Tenants are taken in the order of their ids, and each piece commits with the last id that it has reached. So
any worker can go on, even with another list of tenants. A tenant that was passed over is tried again later.
"""

from __future__ import annotations

import json
from bisect import bisect_right
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final, Self

from tenantfair.db import Database
from tenantfair.periodic.inserting import Outcome, insert_some
from tenantfair.run_ids import new_run_id
from tenantfair.runs.new import Columns

# A piece locks the counts of its tenants until its commit, which takes some milliseconds at this size.
_PIECE_RUNS: Final = 500
_PIECE_BYTES: Final = 4_000_000


@dataclass(slots=True)
class Progress:
    """How far a tick has come; the column `PeriodicTick.progress`.

    The first pass has reached the scope key `after`, or its end if `is_passed`. `owed` are the tenants that
    it has passed over, and `counts` the results of the others.
    """

    tick: datetime
    after: str | None = None
    is_passed: bool = False
    owed: set[str] = field(default_factory=set)
    counts: Counter[str] = field(default_factory=Counter)

    @classmethod
    def loads(cls, text: str) -> Self:
        stored = json.loads(text)
        tick = datetime.fromisoformat(stored["tick"])
        return cls(tick, stored["after"], stored["is_passed"], set(stored["owed"]), Counter(stored["counts"]))

    def dumps(self) -> str | None:
        """Return the JSON to store, or None once every tenant has had the tick."""
        stored = {"after": self.after, "is_passed": self.is_passed, "counts": self.counts}
        return None if self.is_done else json.dumps(stored | {"tick": str(self.tick), "owed": [*self.owed]})

    @property
    def is_done(self) -> bool:
        """Whether every tenant has had the tick."""
        return self.is_passed and not self.owed


class Pass:
    """One worker's way through the tenants of a tick: the first pass, or a later one over those still owed.

    Each tenant gets a copy of `run`. The `undecided` are moving, and may belong to another database.
    """

    def __init__(self, run: Columns, tenants: Collection[str], undecided: Collection[str] = ()) -> None:
        self._run = run
        # Within a piece, runs keep the project's order.
        self._indexes = {tenant: index for index, tenant in enumerate([*tenants, *undecided])}
        self._tenants = sorted(self._indexes)
        self._undecided = undecided
        self._size = max(1, min(_PIECE_RUNS, _PIECE_BYTES // (len(run.args) + len(run.kwargs))))
        self._after: str | None = None
        self.is_over = False

    def insert_piece(self, database: Database, progress: Progress) -> list[Outcome]:
        """Insert the next piece, and note it in `progress`. The caller commits both, or drops this pass."""
        if progress.is_passed:
            progress.owed.intersection_update(self._tenants)
            self._tenants = sorted(progress.owed)
        else:
            self._after = progress.after
        first = 0 if self._after is None else bisect_right(self._tenants, self._after)
        piece = self._tenants[first : first + self._size]
        runs = [self._run._replace(run_id=new_run_id(), tenant_id=tenant or None) for tenant in piece]
        undecided = {run.run_id: Outcome("busy") for run in runs if run.tenant_id in self._undecided}
        outcomes = insert_some(database, runs, undecided, lambda run: self._indexes[run.tenant_id or ""])
        for tenant, outcome in zip(piece, outcomes, strict=False):
            self._after = tenant
            if outcome.is_final:
                progress.owed.discard(tenant)
                progress.counts[outcome.result] += 1
            else:
                progress.owed.add(tenant)
        self.is_over = first + len(outcomes) == len(self._tenants)
        if not progress.is_passed:
            progress.after, progress.is_passed = self._after, self.is_over
        return outcomes
