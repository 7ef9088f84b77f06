"""Each claim grants the runs that the functions of 0.9.1 grant, along random histories.

A history is played on two installs. One has only the migrations of that release.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from psycopg.types.json import Jsonb

from tests.support.claims import ClaimDomain, Session
from tests.support.db.domains import migrate, scratch_alias
from tests.support.randomized.history import MAX_ATTEMPTS, QUEUE_LIMITS, History
from tests.support.randomized.stored_domain import read_domain
from tests.support.releases import LAST_MIGRATIONS

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

SEED = int(os.environ.get("TENANTFAIR_MODEL_SEED", "0"))
HISTORIES = int(os.environ.get("TENANTFAIR_HISTORIES", "24"))
TURNS = {"turns": True}
QUEUE_OPTIONS = (
    *QUEUE_LIMITS,
    {"default": TURNS},
    {"unused": TURNS},
    {"default": TURNS, "mail": TURNS, "video": {"rate": "1/s", "rate_micros": 10**6}},
)


class Install(ClaimDomain):
    """A domain in a schema of its own."""

    def __init__(self, stack: ExitStack, schema: str, migration: str | None) -> None:
        migrate(stack.enter_context(scratch_alias(schema)), migration)
        self.schema = schema
        super().__init__(stack)
        self.db.execute("SET synchronous_commit = off")
        # An index returns alarms of one time in their physical order, which a vacuum would change.
        self.db.execute("ALTER TABLE tenantfair_alarm SET (autovacuum_enabled = off)")
        stack.enter_context(self.any_budget())

    def session(self, **parameters: Any) -> Session:
        return super().session(options=f"-c search_path={self.schema}", **parameters)


class AnyOptions(History):
    """Has every kind of queue option. Odd seeds always share slots, so that most of their claims lend."""

    def __init__(self, claim_domain: ClaimDomain, seed: int) -> None:
        super().__init__(claim_domain, seed, limits=seed % 3 > 0)
        self.shares_slots = seed % 2 == 1
        if self.shares_slots:
            self.options.add("slots")

    def policy_edits(self) -> list[dict[str, Any]]:
        edits = super().policy_edits()
        for edit in edits:
            if "queue_limits" in edit:
                edit["queue_limits"] = Jsonb(self.chance.choice(QUEUE_OPTIONS))
            if "share" in edit and self.shares_slots:
                edit["share"] = "slots"
        return edits


def play(install: Install, seed: int, met: Counter[str]) -> Iterator[dict[str, Any]]:
    """Yield what each claim of a history grants, and what it leaves for later claims."""
    history = AnyOptions(install, seed)
    for column in (("tenantfair_run", "id"), ("tenantfair_schedule", "ring_position")):
        install.db.execute("SELECT setval(pg_get_serial_sequence(%s, %s), 1)", column)
    history.begin()
    for _ in range(30):
        request = history.request()
        found = install.claim(**request, now=history.now, attempts=MAX_ATTEMPTS)
        stored = read_domain(install.db)
        kind = "sets" if stored.queue_limits else "plain"
        met.update(
            f"{kind}: {'loan' if row.cursor_before == row.cursor_after != row.ring_position else 'turn'}"
            for row in found.leases
        )
        yield {
            "runs": sorted(install.ids(found.outcomes)),
            "disposition": (found.call.disposition, found.call.eligible_at),
            "sums": (
                found.call.laps_before,
                found.call.cursor_before,
                found.call.laps_after,
                found.call.cursor_after,
            ),
            "cursors": stored.cursors,
            "tenants": stored.tenants,
            "queues": (stored.queue_order, stored.queue_buckets),
        }
        for step in history.chance.choices((history.write, history.end_runs, history.wait), k=2):
            step()


def test_each_claim_grants_the_same_runs() -> None:
    met: Counter[str] = Counter()
    with ExitStack() as stack:
        installs = Install(stack, "today", None), Install(stack, "released", LAST_MIGRATIONS["0.9.1"])
        for seed in range(SEED, SEED + HISTORIES):
            claims = zip(*(play(install, seed, met) for install in installs), strict=True)
            for number, (today, released) in enumerate(claims):
                assert today == released, f"claim {number} of TENANTFAIR_MODEL_SEED={seed}"

    assert met.keys() == {"plain: turn", "plain: loan", "sets: turn", "sets: loan"}
