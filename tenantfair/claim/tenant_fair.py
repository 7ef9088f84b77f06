"""The engine with exact caps and fair turns. It calls `tenantfair_claim`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import datetime
from functools import cache

from tenantfair.claim.base import Answer, Call, ClaimBatch, Plan, Preference
from tenantfair.claim.decode import decode_outcomes, known_shape, refuse_error_row, rows_of_kind
from tenantfair.db.prepared import text_array
from tenantfair.sql import load


@cache
def _queues_statement() -> str:
    """Return the claim statement with the entry point that takes queues and a reserve."""
    return (
        load("claim")
        .replace("tenantfair_claim(", "tenantfair_claim_queues(")
        .replace("%(trace)s::boolean", "%(trace)s::boolean, %(queues)s::text[], %(reserve)s::integer")
    )


class TenantFair:
    """Claims through `tenantfair_claim`, or through `tenantfair_claim_queues` for queues or a reserve."""

    name = "tenant_fair"

    def plan(
        self,
        *,
        demand: int,
        preference: Preference | None,
        now: datetime | None = None,
        until: tuple[int, int] | None = None,
        queues: Sequence[str] | None = None,
        reserve: int = 0,
    ) -> Plan:
        """Return the claim statement; `now` is for tests, None is the database's clock."""
        params = {"now": now, "demand": demand, "preference": preference, "trace": False}
        if queues is None and not reserve:
            return Plan(sql=load("claim"), params=params)
        names = None if queues is None else text_array(queues)
        return Plan(sql=_queues_statement(), params={**params, "queues": names, "reserve": reserve})

    @known_shape
    def decode(self, answer: Answer, *, demand: int) -> ClaimBatch:
        """Return outcomes and the call's own row; `ClaimUnavailable` for an error row."""
        refuse_error_row(answer)
        leases, poisoned = decode_outcomes(answer)
        (call,) = rows_of_kind(answer, "call")
        return ClaimBatch(
            leases=leases,
            poisoned=poisoned,
            call=Call(
                demand=demand,
                inspections=call["inspections"],
                outcomes=call["outcome_count"],
                denials=json.loads(call["denials"]),
                before=(call["laps_before"], call["cursor_before"]),
                after=(call["laps_after"], call["cursor_after"]),
                exhausted=call["disposition"] == "exhausted",
                next_in=call["next_in"],
            ),
        )
