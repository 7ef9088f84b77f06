"""Limits and pauses a queue for all tenants together, and gives it its own turns."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import asdict
from datetime import datetime, timedelta
from typing import Any, Final

from django.db import OperationalError

from tenantfair import audit, databases
from tenantfair.conf.queues import check_limited_name, is_queue_name, stored_queue_limit
from tenantfair.conf.values import Settings
from tenantfair.db import Database
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Policy
from tenantfair.policy.domain import (
    OWN_TURNS,
    DefaultPolicy,
    QueueLimit,
    describe,
    edit_policy,
    get_default,
    record_pauses_again,
)
from tenantfair.policy.pause_ends import ACTOR
from tenantfair.policy.tenants import UNCHANGED, Unchanged, later_end, pause_end
from tenantfair.tenants import run_scope
from tenantfair.utils.quantities import shown

# `tenantfair_is_repeated_pause` knows this name.
_TASK_ACTOR: Final = "a task"


def limit_queue(
    name: str,
    *,
    cap: int | Unchanged | None = UNCHANGED,
    rate: str | Unchanged | None = UNCHANGED,
    burst: int | Unchanged | None = UNCHANGED,
    expected_version: int | None = None,
    using: str | None = None,
) -> DefaultPolicy:
    """Set the given limits of a queue for all tenants, remove those given as None, and return the policy.

    The burst goes with the rate. The change survives restarts until the queue's entry in `QUEUE_LIMITS`
    changes. Each database counts by itself. Raises `InvalidOption`, and the errors of `pause_domain()`.
    """
    _validate_queue(name)
    given = {"cap": cap, "rate": rate, "burst": None if rate is None and burst is UNCHANGED else burst}
    changes = {key: value for key, value in given.items() if value is not UNCHANGED}
    if not changes:
        raise InvalidOption("cap", "give a cap, a rate or a burst; None removes one")
    if any(changes.values()):
        check_limited_name(name)
    # Before any database is written. A burst alone can be judged only by the stored rate.
    stored_queue_limit(**{"rate": "1/s", **changes})

    def columns(row: Policy) -> dict[str, Any]:
        limit = stored_queue_limit(**asdict(describe(row).queue_limits.get(name, QueueLimit())) | changes)
        return {"queue_limits": _with_turns(row.queue_limits | {name: limit}, stored_turns(row))}

    return edit_policy(columns, expected_version, using)


def pause_queue(
    name: str,
    *,
    until: datetime | timedelta | str | None = None,
    expected_version: int | None = None,
    using: str | None = None,
) -> DefaultPolicy:
    """Start no more runs of this queue for any tenant, and return the policy.

    A worker resumes the queue at `until`, a future time or a duration such as "30s". That never shortens a
    pause in force, so a task cannot end an operator's. Raises `InvalidOption`, and the errors of
    `pause_domain()`.
    """
    _validate_queue(name)
    end = None if until is None else pause_end(until, Database(databases.aliases(using)[0]).now())
    is_routine = end is not None and run_scope() is not None and audit.current_actor() is None

    def columns(row: Policy) -> dict[str, Any]:
        earlier = row.queue_pause_ends.get(name) if name in row.paused_queues else end
        if name in row.paused_queues and later_end(earlier, end) == earlier and not is_routine:
            record_pauses_again(row, "queue", {name})
        return {
            "paused_queues": sorted({*row.paused_queues, name}),
            "queue_pause_ends": _without_empty(row.queue_pause_ends | {name: later_end(earlier, end)}),
        }

    with audit.acting_as_given(_TASK_ACTOR if is_routine else None):
        return edit_policy(columns, expected_version, using)


def resume_queue(
    name: str, *, expected_version: int | None = None, using: str | None = None
) -> DefaultPolicy:
    """End the pause of this queue, and return the policy."""
    _validate_queue(name)
    return edit_policy(
        lambda row: {"paused_queues": sorted(set(row.paused_queues) - {name})}, expected_version, using
    )


def resume_due(database: Database, now: datetime | None = None) -> Iterator[None]:
    """End the pauses of queues that are over at `now`, or else by the database's clock."""

    def due(policy: DefaultPolicy) -> set[str]:
        return {name for name, end in policy.queue_pause_ends.items() if end <= (now or database.now())}

    def columns(row: Policy) -> dict[str, Any]:
        # Asked again under the lock, because a task may have prolonged the pause.
        return {"paused_queues": sorted(set(row.paused_queues) - due(describe(row)))}

    if due(get_default(using=database.alias)):
        try:
            with audit.acting_as(ACTOR), database.short_transaction():
                edit_policy(columns, None, database.alias)
        except OperationalError as error:
            if not database.is_contention(error):
                raise
        yield


def limits_drift(row: Policy, configured: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Return the columns that apply those entries of `QUEUE_LIMITS` that have changed or gone."""
    last = row.configured_queue_limits
    names = [name for name in last | configured if last.get(name) != configured.get(name)]
    limits = _without_empty(row.queue_limits | {name: configured.get(name) for name in names})
    return {"queue_limits": limits, "configured_queue_limits": configured} if names else {}


def queues_drift(row: Policy, settings: Settings) -> dict[str, Any]:
    """Return the columns of `limits_drift()`, with the turns of `QUEUE_TURNS`."""
    # `configured_queue_limits` has no turns, or a change of them would undo a limit that was set at run time.
    drift = limits_drift(row, settings.queue_limits)
    if drift or stored_turns(row) != settings.queue_turns:
        drift["queue_limits"] = _with_turns(drift.get("queue_limits", row.queue_limits), settings.queue_turns)
    return drift


def stored_turns(row: Policy) -> tuple[str, ...]:
    """Return the queues that have their own turns even without a limit."""
    return tuple(sorted(name for name, limit in row.queue_limits.items() if limit.keys() & OWN_TURNS))


def _with_turns(limits: dict[str, Any], names: Iterable[str]) -> dict[str, Any]:
    """Return `limits` with the mark `OWN_TURNS` on exactly these queues."""
    bare = {name: {key: limit[key] for key in limit.keys() - OWN_TURNS} for name, limit in limits.items()}
    return _without_empty(bare | {name: bare.get(name, {}) | OWN_TURNS for name in names})


def _without_empty(by_queue: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in by_queue.items() if value}


def _validate_queue(name: str) -> None:
    if not is_queue_name(name):
        raise InvalidOption("queue", f"a queue's name is text that is not empty, not {shown(name)}")
