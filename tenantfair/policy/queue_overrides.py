"""A tenant's own caps and rates in queues, which override the entries of `QUEUE_CAPS` and `QUEUE_RATES`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, Literal, TypeVar

from tenantfair.conf import get_settings
from tenantfair.conf.values import SETTING
from tenantfair.exceptions import InvalidOption
from tenantfair.policy.domain import get_default
from tenantfair.utils.quantities import written_rates

T = TypeVar("T")
Name = Literal["queue_caps", "queue_rates"]
NAMES: Final[tuple[Name, ...]] = ("queue_caps", "queue_rates")


def defaults(name: Name, alias: str) -> dict[str, Any]:
    """Return the setting's entries that are in force, and those that the next worker will add."""
    return {**_configured(name), **getattr(get_default(using=alias), name)}


def require_entries(name: Name, given: Mapping[str, Any], stored: Mapping[str, Any], alias: str) -> None:
    """Raise `InvalidOption` if an override that is not `stored` already names a queue without an entry."""
    for queue in sorted(given.keys() - defaults(name, alias).keys()):
        if given[queue] != stored.get(queue):
            raise InvalidOption(
                name,
                f"the queue {queue!r} has no {'cap' if name == 'queue_caps' else 'rate'} to override. Give it"
                f" a default for all tenants first: {entry_to_add(name, queue)}",
            )


def entry_to_add(name: Name, queue: str) -> str:
    """Return the line of the settings that gives a queue an entry, and keeps the other entries."""
    entries = _configured(name) | {queue: 1 if name == "queue_caps" else "60/m"}
    return f'{SETTING}["{name.upper()}"] = {json.dumps(entries, ensure_ascii=False)}'


def in_force(own: Mapping[str, int] | None, entries: Mapping[str, int]) -> dict[str, int]:
    """Return a tenant's cap in each queue that has an entry."""
    return {queue: (own or {}).get(queue, default) for queue, default in entries.items()}


def rates_in_force(own: Mapping[str, Any], entries: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return a tenant's rate and burst in each queue that has an entry."""
    return {queue: {"burst": 1, **default, **own.get(queue, {})} for queue, default in entries.items()}


def inactive(own: Mapping[str, T] | None, entries: Mapping[str, object]) -> dict[str, T]:
    """Return a tenant's overrides that limit nothing, because their queues have no entry."""
    return {queue: value for queue, value in (own or {}).items() if queue not in entries}


def _configured(name: Name) -> dict[str, Any]:
    settings = get_settings()
    return settings.queue_caps if name == "queue_caps" else written_rates(settings.queue_rates)
