"""A tenant's own caps in queues, which override the entries of `QUEUE_CAPS`."""

from __future__ import annotations

import json
from collections.abc import Mapping

from tenantfair.conf import SETTING, get_settings
from tenantfair.exceptions import InvalidOption
from tenantfair.policy.domain import get_default


def defaults(alias: str) -> dict[str, int]:
    """Return the entries of `QUEUE_CAPS` that are in force, and those that the next worker will add."""
    return get_settings().queue_caps | get_default(using=alias).queue_caps


def require_entries(caps: Mapping[str, int], stored: Mapping[str, int], alias: str) -> None:
    """Raise `InvalidOption` if an override that is not `stored` already names a queue without an entry."""
    for queue in sorted(caps.keys() - defaults(alias).keys()):
        if caps[queue] != stored.get(queue):
            raise InvalidOption(
                "queue_caps",
                f"the queue {queue!r} has no cap to override. Give it a default for all tenants first:"
                f" {entry_to_add(queue)}",
            )


def entry_to_add(queue: str) -> str:
    """Return the line of the settings that gives a queue an entry, and keeps the other entries."""
    entries = json.dumps(get_settings().queue_caps | {queue: 1}, ensure_ascii=False)
    return f'{SETTING}["QUEUE_CAPS"] = {entries}'


def in_force(own: Mapping[str, int] | None, entries: Mapping[str, int]) -> dict[str, int]:
    """Return a tenant's cap in each queue that has an entry."""
    return {queue: (own or {}).get(queue, default) for queue, default in entries.items()}


def inactive(own: Mapping[str, int] | None, entries: Mapping[str, int]) -> dict[str, int]:
    """Return a tenant's overrides that limit nothing, because their queues have no entry."""
    return {queue: cap for queue, cap in (own or {}).items() if queue not in entries}
