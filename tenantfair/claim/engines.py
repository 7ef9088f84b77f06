"""The two engines. Each names its claim statement and decodes that statement's rows."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import datetime
from typing import Final

from tenantfair.claim.decode import (
    decode_outcomes,
    known_shape,
    refuse_error_row,
    rows_of_kind,
    split_off_aside,
)
from tenantfair.claim.records import Answer, Call, ClaimBatch, Plan, Preference
from tenantfair.conf import get_settings
from tenantfair.db.prepared import text_array
from tenantfair.sql import load


class TenantFair:
    """Claims with exact caps and fair turns, through `tenantfair_claim_queues`."""

    name = "tenant_fair"

    def plan(
        self,
        *,
        demand: int,
        preference: Preference | None,
        now: datetime | None = None,
        renewed_before: datetime | None = None,
        queues: Sequence[str] | None = None,
        reserve: int = 0,
        ahead: bool = False,
    ) -> Plan:
        """Return the claim statement. `now` is for tests; None is the database's clock."""
        names = None if queues is None else text_array(queues)
        params = {"now": now, "demand": demand, "preference": preference, "queues": names, "reserve": reserve}
        return Plan(load("claim"), params | {"ahead": ahead, "renewed_before": renewed_before})

    @known_shape
    def decode(self, answer: Answer, *, demand: int) -> ClaimBatch:
        """Return the outcomes and the call's totals. Raises `ClaimUnavailable` for an error row."""
        refuse_error_row(answer)
        leases, poisoned = decode_outcomes(answer)
        leases, set_aside = split_off_aside(answer, leases)
        (call,) = rows_of_kind(answer, "call")
        return ClaimBatch(
            leases=leases,
            poisoned=poisoned,
            set_aside=set_aside,
            call=Call(
                demand=demand,
                inspections=call["inspections"],
                outcomes=call["outcome_count"],
                denials=json.loads(call["denials"]),
                before=(call["laps_before"], call["cursor_before"]),
                after=(call["laps_after"], call["cursor_after"]),
                exhausted=call["disposition"] == "exhausted",
                next_in=call["next_in"],
                needs_threads=call["disposition"] == "needs_threads",
            ),
        )


class Legacy:
    """The FIFO engine: claims the oldest runs and ignores tenants. The default of TENANT_MODE "none"."""

    name = "legacy"

    def plan(
        self,
        *,
        demand: int,
        preference: Preference | None,
        now: datetime | None = None,
        renewed_before: datetime | None = None,
    ) -> Plan:
        """Return the claim statement. It orders by age alone, so it ignores `preference`."""
        return Plan(load("legacy_claim"), {"now": now, "demand": demand, "renewed_before": renewed_before})

    @known_shape
    def decode(self, answer: Answer, *, demand: int) -> ClaimBatch:
        """Return the outcomes. Raises `ClaimUnavailable` for an error row."""
        refuse_error_row(answer)
        leases, poisoned = decode_outcomes(answer)
        outcomes = len(leases) + len(poisoned)
        call = Call(demand=demand, outcomes=outcomes, exhausted=outcomes < demand)
        return ClaimBatch(leases=leases, poisoned=poisoned, call=call)


Engine = TenantFair | Legacy
_ENGINES: Final[dict[str, Engine]] = {engine.name: engine for engine in (TenantFair(), Legacy())}


def get_engine() -> Engine:
    return _ENGINES[get_settings().engine]
