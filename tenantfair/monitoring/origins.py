"""Finds in the latest entries of the history since when a pause is in force, who began it and why."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only

# The action of the entry that follows a pause and gives its reason.
REASON: Final = "pause_reason"
# How many entries are read, shared among the tenants that are asked for.
_ENTRIES_READ: Final = 1000


class Origin(NamedTuple):
    """The beginning of a pause."""

    at: datetime
    actor: str
    reason: str = ""


class _Entry(NamedTuple):
    at: datetime
    actor: str
    action: str
    before: Mapping[str, Any]
    after: Mapping[str, Any]


def of_tenants(scope_keys: Sequence[str | None], *, using: str) -> Origin | None:
    """Return the origin of the oldest pause of these paused tenants. The key None stands for all tenants."""
    origins = (_origin(entries, lambda values: values.get("paused")) for entries in _read(scope_keys, using))
    return min(filter(None, origins), default=None)


def of_names(column: str, names: Sequence[str], *, using: str) -> Origin | None:
    """Return the origin of the oldest pause of these names, which are in a list `column` of the policy."""

    def of_name(entries: Sequence[_Entry], name: str) -> Origin | None:
        origin = _origin(entries, lambda values: name in (values.get(column) or ()))
        # A reason is about the pause of all tenants.
        return origin and origin._replace(reason="")

    origins = (of_name(entries, name) for entries in _read([None], using) for name in names)
    return min(filter(None, origins), default=None)


def _read(scope_keys: Sequence[str | None], using: str) -> list[list[_Entry]]:
    params = {"scope_keys": list(scope_keys), "entries": _ENTRIES_READ // len(scope_keys)}
    by_tenant = defaultdict(list)
    with index_scans_only(using):
        for scope_key, at, actor, action, before, after in Database(using).rows("latest_history", params):
            by_tenant[scope_key].append(_Entry(at, actor, action, json.loads(before), json.loads(after)))
    return list(by_tenant.values())


def _origin(entries: Sequence[_Entry], is_paused: Callable[[Mapping[str, Any]], object]) -> Origin | None:
    reason = ""
    for entry in entries:
        if entry.action == REASON:
            reason = entry.after["reason"]
        elif is_paused(entry.after) and not is_paused(entry.before):
            return Origin(entry.at, entry.actor, reason)
    return None
