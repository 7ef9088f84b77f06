"""Finds in the latest entries of the history since when a pause is in force, who began it and why."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.policy import queue_pauses

# The action of the entry that follows a pause and gives its reason.
REASON: Final = "pause_reason"
# The action of a pause that comes on top of another, and so may change no column.
AGAIN: Final = "pause_again"
# How many entries are read, shared among the tenants that are asked for.
_ENTRIES_READ: Final = 1000


class Origin(NamedTuple):
    """The beginning of a pause, and each author and reason since. A further pause may have no reason."""

    at: datetime
    actor: str
    reasons: tuple[tuple[str, str], ...] = ()


class _Entry(NamedTuple):
    at: datetime
    actor: str
    action: str
    before: Mapping[str, Any]
    after: Mapping[str, Any]


def of_tenants(scope_keys: Sequence[str | None], *, using: str) -> Origin | None:
    """Return the origin of the oldest pause of these paused tenants. The key None stands for all tenants."""
    origins = (_origin(entries, "paused", {}) for entries in _read(scope_keys, using).values())
    return min(filter(None, origins), default=None)


def by_name(kind: str, names: Sequence[str], *, using: str) -> dict[str, Origin | None]:
    """Return the origin of each paused name of one kind, which is "queue" or "task"."""
    histories = _read([None], using).values() if names else []
    return {name: _origin(each, f"paused_{kind}s", {kind: name}) for each in histories for name in names}


def of_names(kind: str, names: Sequence[str], *, using: str) -> Origin | None:
    """Return the origin of the oldest pause of these queues or tasks."""
    return min(filter(None, by_name(kind, names, using=using).values()), default=None)


def in_queues(queues: Mapping[str, Sequence[str]], *, using: str) -> dict[tuple[str, str], Origin | None]:
    """Return the origin of each tenant's pause in each of its given queues, by tenant and queue."""
    histories = _read(list(queues), using) if queues else {}
    return {
        (key, queue): _origin(list(map(_as_queue_pauses, histories[key])), "paused_queues", {"queue": queue})
        for key, own in queues.items()
        for queue in own
    }


def _as_queue_pauses(entry: _Entry) -> _Entry:
    """Give a tenant's entry the form of the policy's, without holds and the pauses that had ended by then."""

    def side(values: Mapping[str, Any]) -> Mapping[str, Any]:
        stored = values.get("queue_pauses") or {}
        own = {queue: pause for queue, pause in stored.items() if not queue_pauses.is_hold(pause)}
        ends = queue_pauses.in_force(own, entry.at)
        return {"paused_queues": list(ends), "queue_pause_ends": ends}

    is_edit = entry.action not in (REASON, AGAIN)
    return entry._replace(before=side(entry.before), after=side(entry.after)) if is_edit else entry


def _read(scope_keys: Sequence[str | None], using: str) -> dict[str | None, list[_Entry]]:
    params = {"scope_keys": list(scope_keys), "entries": _ENTRIES_READ // len(scope_keys)}
    by_tenant: dict[str | None, list[_Entry]] = defaultdict(list)
    with index_scans_only(using):
        for scope_key, at, actor, action, before, after in Database(using).rows("latest_history", params):
            by_tenant[scope_key].append(_Entry(at, actor, action, json.loads(before), json.loads(after)))
    return by_tenant


def _origin(entries: Sequence[_Entry], column: str, subject: Mapping[str, str]) -> Origin | None:
    """Return the origin of the pause in `column`. `subject` names its queue or task, as its reasons do."""

    def is_paused(values: Mapping[str, Any]) -> bool:
        value = values.get(column) or ()
        return any(name in value for name in subject.values()) if subject else bool(value)

    def end(values: Mapping[str, Any]) -> object:
        return (values.get("queue_pause_ends") or {}).get(subject.get("queue")) or values.get("paused_until")

    # A task's pause of a queue may have no entry. The first reason then stands in for the beginning.
    origin, reasons = None, list[tuple[str, str]]()
    for entry in entries:
        if entry.action in (REASON, AGAIN) and {**entry.after, "reason": ""} == {
            **subject,
            "reason": "",
        }:
            reasons.insert(0, (entry.actor, entry.after.get("reason", "")))
            origin = Origin(entry.at, entry.actor, tuple(reasons))
        elif is_paused(entry.after) != is_paused(entry.before):
            return Origin(entry.at, entry.actor, tuple(reasons)) if is_paused(entry.after) else origin
        elif end(entry.after) != end(entry.before):
            reasons.insert(0, (entry.actor, ""))
    return origin
