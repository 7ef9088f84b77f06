"""Reads a stored domain into the types of `tests/spec/model.py`, without the package's functions."""

from __future__ import annotations

import json
from collections.abc import Collection
from datetime import datetime, timedelta
from typing import Any

from psycopg.rows import tuple_row

from tests.spec import model
from tests.support.claims import Session

_POLICY = "SELECT *, rate_micros * interval '1 microsecond' AS token FROM tenantfair_policy"
_TENANTS = """
    SELECT
        scope_key, ring_position, max_active, weight, rate_micros * interval '1 microsecond', burst,
        paused, group_key, scope_key = ANY (%s), admission_epoch, bucket_empty_at, member_turn, lent_at,
        joined_turn, coalesce(queue_turns, '{}'), coalesce(queue_caps, '{}'), coalesce(queue_rates, '{}'),
        coalesce(queue_buckets, '{}'), coalesce(queue_pauses, '{}')
    FROM tenantfair_partition JOIN tenantfair_schedule USING (scope_key)
"""
_ROWS = """
    SELECT
        id, scope_key, wake_at, claimed_at, tenant_admitted_at IS NOT NULL, claim_attempts,
        CASE WHEN poisoned_at IS NOT NULL THEN 'poisoned' WHEN status <> 'running' THEN status END,
        id = ANY (%s::bigint[]), queue_name, priority, (expires_at = '-infinity') IS TRUE
    FROM tenantfair_run ORDER BY id
"""
_CURSORS = "SELECT queues, ring_position, laps, lap_end, turn_used FROM tenantfair_cursor"
_NUDGES = "SELECT ring_position, scope_key, queue_name FROM tenantfair_nudge"
_ALARMS = "SELECT ring_position, scope_key FROM tenantfair_alarm"
_PLACES = "SELECT scope_key, queue_name, not_before FROM tenantfair_handover WHERE queue_name IS NOT NULL"
# Among alarms of one time, an index returns the rows in their physical order.
_DUE_ALARMS = """
    (SELECT ring_position, scope_key FROM tenantfair_alarm WHERE due_at <= %s AND recheck_since IS NULL
        ORDER BY due_at, ctid LIMIT %s)
    UNION ALL
    (SELECT ring_position, scope_key FROM tenantfair_alarm WHERE claimed_at < %s
        AND (SELECT lease_recovery = 'automatic' FROM tenantfair_policy)
        ORDER BY claimed_at, ctid LIMIT %s)
"""
_RECHECKS = """
    SELECT ring_position, scope_key FROM tenantfair_alarm WHERE recheck_since IS NOT NULL
    ORDER BY recheck_since, ctid LIMIT %s
"""


def read_domain(
    session: Session, locked_runs: Collection[int] = (), locked_scopes: Collection[str] = ()
) -> model.Domain:
    policy = session.execute(_POLICY).fetchone()
    cursors = {frozenset(queues): model.Cursor(*rest) for queues, *rest in _tuples(session, _CURSORS)}
    cursors[None] = model.Cursor(
        policy.scan_ring_position, policy.scan_laps, policy.scan_lap_end, policy.scan_turn_used
    )
    tenants = _tuples(session, _TENANTS, list(locked_scopes))
    return model.Domain(
        tenants={
            scope: model.Tenant(*rest, _by_set(turns), caps, _rates(rates), _times(buckets), _ends(pauses))
            for scope, *rest, turns, caps, rates, buckets, pauses in tenants
        },
        rows=[model.Row(*row) for row in _tuples(session, _ROWS, list(locked_runs))],
        cap=policy.max_active,
        interval=policy.token,
        burst=policy.burst,
        paused=policy.paused,
        paused_queues=policy.paused_queues,
        queue_caps=policy.queue_caps,
        queue_rates=_rates(policy.queue_rates),
        share=policy.share,
        budget=policy.scan_budget,
        max_attempts=policy.max_attempts,
        lease_recovery=policy.lease_recovery,
        cursors=cursors,
        queue_limits={name: _queue_limit(**limit) for name, limit in policy.queue_limits.items()},
        queue_buckets=_times(policy.queue_buckets),
        alarms=[model.Nudge(*row) for row in _tuples(session, _ALARMS)],
        queue_order=[own and frozenset(own) for _, own in map(json.loads, policy.queue_order)],
        places=sorted(model.Place(*row) for row in _tuples(session, _PLACES)),
    )


def read_nudges(session: Session) -> list[model.Nudge]:
    return [model.Nudge(*row) for row in _tuples(session, _NUDGES)]


def read_due_alarms(
    session: Session, now: datetime, expired_before: datetime, limit: int | None = None
) -> list[model.Nudge]:
    """Return the oldest `limit` due alarms of each kind."""
    return [
        *(model.Nudge(*row) for row in _tuples(session, _DUE_ALARMS, now, limit, expired_before, limit)),
        *(model.Recheck(*row) for row in _tuples(session, _RECHECKS, limit)),
    ]


def _queue_limit(cap: int | None = None, rate_micros: int = 0, burst: int = 1, **_: Any) -> model.QueueLimit:
    return model.QueueLimit(cap, timedelta(microseconds=rate_micros) or None, burst)


def _rates(rates: dict[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
    def parts(rate_micros: int = 0, burst: int = 0, **_: Any) -> dict[str, Any]:
        given = {"interval": timedelta(microseconds=rate_micros), "burst": burst}
        return {name: value for name, value in given.items() if value}

    return {queue: parts(**rate) for queue, rate in rates.items()}


def _times(buckets: dict[str, str]) -> dict[str, datetime]:
    return {queue: datetime.fromisoformat(at) for queue, at in buckets.items()}


def _ends(pauses: dict[str, dict[str, Any]]) -> dict[str, datetime | None]:
    ends = {queue: pause["until"] for queue, pause in pauses.items()}
    return {queue: None if end == "infinity" else datetime.fromisoformat(end) for queue, end in ends.items()}


def _by_set(turns: dict[str, int]) -> dict[frozenset[str], int]:
    return {frozenset(json.loads(queues)): turn for queues, turn in turns.items()}


def _tuples(session: Session, query: str, *parameters: Any) -> list[tuple[Any, ...]]:
    with session.cursor(row_factory=tuple_row) as cursor:
        return cursor.execute(query, parameters).fetchall()
