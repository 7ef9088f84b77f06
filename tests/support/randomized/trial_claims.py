"""Finds out whether and when one run would start, by real claims in a transaction that is rolled back."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any

from psycopg.types.json import Jsonb

from tests.support.claims import LEASE, ClaimDomain
from tests.support.randomized.history import MAX_ATTEMPTS

NO_CAP = 2**31 - 1

_CLAIM = """
    SELECT row_kind, disposition, run_id, scope_key, claim_token IS NULL AS is_poisoned
    FROM tenantfair_claim_queues(%s, %s, %s, %s, %s, false, %s::text[], 0)
    ORDER BY row_kind = 'call', visit_ordinal, outcome_ordinal
"""
_COMPLETE = """
    UPDATE tenantfair_run
    SET status = 'completed', finished_at = now(), claim_token = NULL, claimed_at = NULL,
        tenant_admitted_at = NULL
    WHERE claim_token IS NOT NULL AND scope_key <> %s
"""


class TrialClaims:
    """Claims for `queues` at `now`. `run` is a row with `turn`, the scope key of its parent or its own."""

    claim_domain: ClaimDomain
    db: Any
    now: datetime
    queues: list[str] | None
    run: Any

    # Claims

    def claims(
        self, demand: int, *, at: datetime | None = None, preference: str | None = None, ending: bool = False
    ) -> Iterator[Any]:
        """Yield the outcomes of claims until nothing is left."""
        now = at or self.now
        arguments = [now, now - timedelta(seconds=LEASE), demand, MAX_ATTEMPTS, preference, self.queues]
        for _ in range(2000):
            *outcomes, call = self.db.execute(_CLAIM, arguments).fetchall()
            assert call.row_kind == "call"
            yield from outcomes
            if call.disposition == "exhausted":
                return
            if ending:
                self.db.execute(_COMPLETE, [self.run.scope_key])
                self.db.execute("SELECT tenantfair_fold()")
        raise AssertionError("the claims did not end")

    def outcomes_before_run(self, outcomes: Iterator[Any]) -> list[Any] | None:
        """Return the outcomes before that of the run, or None if it has none."""
        before = []
        for row in outcomes:
            if row.run_id == self.run.run_id:
                return before
            before.append(row)
        return None

    def starts(self, at: datetime | None = None) -> bool:
        return self.outcomes_before_run(self.claims(256, at=at)) is not None

    # Changes that are rolled back

    @contextmanager
    def rolled_back(self) -> Iterator[None]:
        with self.db.transaction(force_rollback=True):
            yield

    @contextmanager
    def alone(self) -> Iterator[None]:
        """No other run takes a slot or a token from this one, or frees a slot."""
        with self.rolled_back():
            self.pause_others()
            own = [self.run.scope_key, self.run.turn]
            self.postpone("scope_key = ANY (%s)", own)
            self.db.execute(
                "UPDATE tenantfair_run SET claim_attempts = 0 WHERE scope_key = ANY (%s)"
                " AND claim_attempts > 0",
                [own],
            )
            yield

    def postpone(self, condition: str, value: object) -> None:
        self.db.execute(
            "UPDATE tenantfair_run SET wake_at = '9000-01-01'"
            f" WHERE wake_at IS NOT NULL AND tenant_admitted_at IS NULL AND id <> %s AND {condition}",
            [self.run.id, value],
        )

    def pause_others(self) -> None:
        self.db.execute(
            "UPDATE tenantfair_partition SET paused = true WHERE scope_key NOT IN (%s, %s)",
            [self.run.scope_key, self.run.turn],
        )

    def pause_only(self, owner: str | None) -> None:
        """End every pause that concerns the run, except that of `owner`."""
        run = self.run
        if owner != "domain":
            self.claim_domain.options(paused=False)
        if owner != "queue":
            self.claim_domain.options(paused_queues=Jsonb([]))
        if owner not in {"tenant_queue", "hold"}:
            self.claim_domain.options(run.scope_key, queue_pauses=None)
        kept = {"tenant": run.scope_key, "parent": run.turn}.get(owner)
        for scope in {run.scope_key, run.turn} - {kept}:
            self.claim_domain.options(scope, paused=False)

    def lift_limits(self, **in_queues: dict[str, Any]) -> None:
        """Remove the limits of the run's tenant and group, but for the given caps and rates in queues."""
        kept = {name: Jsonb(in_queues.get(name, {})) for name in ("queue_caps", "queue_rates")}
        self.claim_domain.options(max_active=NO_CAP, rate=None, rate_micros=None, burst=None, **kept)
        self.db.execute(
            "UPDATE tenantfair_partition SET max_active = NULL, rate = NULL, rate_micros = NULL, burst = NULL"
            " WHERE scope_key IN (%s, %s)",
            [self.run.scope_key, self.run.turn],
        )
