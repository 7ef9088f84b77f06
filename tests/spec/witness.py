"""Makes claims on the model or on the database, and writes each down for the oracle.

Both witnesses take the same writes, so one history can be played on either. The domain before and after a
call is read from the tables, and only the visits are the claim's own word.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from copy import copy
from dataclasses import replace
from datetime import timedelta
from typing import Any

from psycopg.types.json import Jsonb

from tests.spec import model
from tests.spec.oracle import Call, Visit
from tests.support.claims import LEASE, ClaimDomain, at
from tests.support.randomized.stored_domain import read_domain, read_due_alarms, read_nudges


def _request(seconds: float, demand: int, queues: Iterable[str] | None, reserve: int) -> dict[str, Any]:
    return {
        "now": at(seconds),
        "expired_before": at(seconds - LEASE),
        "demand": demand,
        "queues": queues and frozenset(queues),
        "reserve": reserve,
    }


class ModelWitness:
    """`rules` is the model's call, or a broken subclass of it."""

    def __init__(self, rules: type[model.Call] = model.Call) -> None:
        self.trace: list[Call] = []
        self.domain = model.Domain({}, [])
        self._rules = rules
        self._ids = 0

    def rows(self) -> list[model.Row]:
        return [row for row in self.domain.rows if not row.inactive]

    def enqueue(
        self, scope: str, n: int = 1, *, wake: float = -100, queue: str = "default", attempts: int = 0
    ):
        self.configure(scope)
        for _ in range(n):
            self._ids += 1
            self.domain.rows.append(model.Row(self._ids, scope, at(wake), attempts=attempts, queue=queue))

    def remove(self, *ids: int) -> None:
        self.domain.rows = [row for row in self.rows() if row.id not in ids]

    def release(self, run: int) -> None:
        (row,) = (row for row in self.domain.rows if row.id == run)
        row.claimed_at, row.wake_at = None, at(-100)

    def configure(self, scope: str | None, **options: Any) -> None:
        """Set options of a tenant or of the domain, named as in the model."""
        tenants = self.domain.tenants
        target = self.domain if scope is None else tenants.setdefault(scope, model.Tenant(len(tenants) + 1))
        vars(target).update(options)

    def regroup(self, scope: str, parent: str | None) -> None:
        turn = 0
        if parent is not None:
            self.configure(parent, group=parent)
            turn = self.domain.next_turn(parent)
        self.configure(scope, group=parent, member_turn=turn, joined_turn=turn, queue_turns={})

    def claim(
        self,
        demand: int = 1,
        *,
        seconds: float = 0,
        queues: Iterable[str] | None = None,
        reserve: int = 0,
        locked_runs: Collection[int] = (),
        locked_scopes: Collection[str] = (),
    ) -> None:
        for row in self.domain.rows:
            row.locked = row.id in locked_runs
        for scope, tenant in self.domain.tenants.items():
            tenant.locked = scope in locked_scopes
        request, before = _request(seconds, demand, queues, reserve), self._copy()
        call = self._rules(self.domain, **request)
        walk = {nudge.position for nudge in call.nudges}
        call.run()
        visits = [
            Visit(
                seen.scope,
                [outcome.id for outcome in call.outcomes if outcome.visit == seen.visit],
                seen.cursor_after != seen.cursor_before,
            )
            for seen in call.inspections
        ]
        self.trace.append(Call(before=before, after=self._copy(), visits=visits, walk=walk, **request))

    def _copy(self) -> model.Domain:
        domain = self.domain
        tenants = {scope: copy(tenant) for scope, tenant in domain.tenants.items()}
        return replace(domain, tenants=tenants, rows=[*map(copy, domain.rows)], cursors=dict(domain.cursors))


class DatabaseWitness:
    def __init__(self, claim_domain: ClaimDomain) -> None:
        self.trace: list[Call] = []
        self._claim_domain, self._locker = claim_domain, claim_domain.session()

    def rows(self) -> list[model.Row]:
        return [row for row in read_domain(self._claim_domain.db).rows if not row.inactive]

    def enqueue(
        self, scope: str, n: int = 1, *, wake: float = -100, queue: str = "default", attempts: int = 0
    ):
        self._claim_domain.queued(scope, n, wake=wake, queue_name=queue, claim_attempts=attempts)
        if wake > 0:
            # The enqueue compared the time with the real clock. Give it the alarm that a future run gets.
            self._claim_domain.db.execute(
                "WITH nudge AS (DELETE FROM tenantfair_nudge WHERE xmin = ("
                " SELECT xmin FROM tenantfair_run ORDER BY id DESC LIMIT 1) RETURNING *)"
                " INSERT INTO tenantfair_alarm SELECT ring_position, scope_key, %s FROM nudge",
                [at(wake)],
            )

    def remove(self, *ids: int) -> None:
        self._claim_domain.db.execute("DELETE FROM tenantfair_run WHERE id = ANY (%s)", [list(ids)])

    def release(self, run: int) -> None:
        self._claim_domain.release(run)

    def configure(self, scope: str | None, **options: Any) -> None:
        columns = {}
        for name, value in options.items():
            if name == "interval":
                columns |= {
                    "rate": value and "1/s",
                    "rate_micros": value and value // timedelta(microseconds=1),
                }
            elif name in ("queue_caps", "paused_queues"):
                columns[name] = Jsonb(value)
            else:
                columns[{"cap": "max_active", "budget": "scan_budget"}.get(name, name)] = value
        self._claim_domain.options(scope, **columns)

    def regroup(self, scope: str, parent: str | None) -> None:
        turn = 0
        if parent is not None:
            self._claim_domain.options(parent, group_key=parent)
            (turn,) = self._claim_domain.db.execute("SELECT tenantfair_next_turn(%s)", [parent]).fetchone()
        self._claim_domain.options(
            scope, group_key=parent, member_turn=turn, joined_turn=turn, queue_turns=None
        )

    def claim(
        self,
        demand: int = 1,
        *,
        seconds: float = 0,
        queues: Iterable[str] | None = None,
        reserve: int = 0,
        locked_runs: Collection[int] = (),
        locked_scopes: Collection[str] = (),
    ) -> None:
        db, request = self._claim_domain.db, _request(seconds, demand, queues, reserve)
        before = read_domain(db, locked_runs, locked_scopes)
        nudges = read_nudges(db)
        due = read_due_alarms(db, request["now"], request["expired_before"])
        taken = read_due_alarms(db, request["now"], request["expired_before"], before.budget)
        nudged = [nudge for nudge in nudges if not (nudge.queue and queues) or nudge.queue in queues]
        asleep = {alarm.position for alarm in due} - {each.position for each in (*taken, *nudged)}
        with self._locker.transaction():
            lock = "SELECT FROM tenantfair_{} = ANY (%s) FOR UPDATE"
            self._locker.execute(lock.format("run WHERE id"), [list(locked_runs)])
            self._locker.execute(lock.format("partition WHERE scope_key"), [list(locked_scopes)])
            found = self._claim_domain.claim(
                demand, now=at(seconds), queues=queues and list(queues), reserve=reserve
            )
        ids = list(zip(found.outcomes, self._claim_domain.ids(found.outcomes), strict=True))
        visits = [
            Visit(
                seen.scope_key,
                [run for outcome, run in ids if outcome.visit_ordinal == seen.visit_ordinal],
                seen.cursor_after != seen.cursor_before,
            )
            for seen in found.inspections
        ]
        walk = {each.position for each in (*nudges, *taken)}
        after = read_domain(db)
        self.trace.append(
            Call(before=before, after=after, visits=visits, walk=walk, asleep=asleep, **request)
        )


Witness = ModelWitness | DatabaseWitness
