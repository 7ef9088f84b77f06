"""The warnings about pauses. Of several pauses of one kind, the oldest gives the age and the author."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Final

from tenantfair.core.display import quoted
from tenantfair.models import Partition
from tenantfair.monitoring import origins
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.records import Kind, Problem, Thresholds
from tenantfair.monitoring.origins import Origin
from tenantfair.policy import queue_pauses

MOST_TENANTS: Final = 100
_MOST_QUEUES: Final = 10


def of_policy(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    default = figures.policy
    if default.paused:
        find = partial(origins.of_tenants, [None])
        yield _paused("domain_paused", "All tenants are paused", 1, find, figures)
    lists: list[tuple[Kind, str, tuple[str, ...]]] = [
        ("queues_paused", "queue", default.paused_queues),
        ("tasks_paused", "task", default.paused_tasks),
    ]
    for kind, what, names in lists:
        if names:
            listed, find = ", ".join(map(quoted, names)), partial(origins.of_names, what, names)
            found = replace(
                _paused(kind, f"Paused {what}s: {listed}", len(names), find, figures), name=listed
            )
            ends = default.queue_pause_ends if kind == "queues_paused" else {}
            yield _ending(found, max(ends.values())) if len(ends) == len(names) else found


def of_tenants(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    tenants = (Partition.objects if figures.among is None else figures.among).using(figures.using)
    # One statement reads both kinds of pause, each with its own limit. A tenant may be in both parts.
    columns = ("pk", "paused", "moved_to", "paused_until", "queue_pauses")
    first = tenants.filter(paused=True).order_by("pk")[:MOST_TENANTS].values_list(*columns)
    both = first.union(queue_pauses.may_have_long(tenants).values_list(*columns), all=True)
    # Sorted here, because the union of `none()` querysets is a slice, which refuses `order_by()`.
    rows = {row[0]: row for row in sorted(both)}.values()
    paused = [(key, moved_to, end) for key, is_paused, moved_to, end, _ in rows if is_paused][:MOST_TENANTS]
    # A tenant that has moved to another database stays paused here permanently.
    whole = [key for key, moved_to, _ in paused if moved_to is None]
    stored = {key: pauses for key, _, moved_to, _, pauses in rows if pauses and moved_to is None}
    in_queues = queue_pauses.long_among(stored, figures.now, limit=MOST_TENANTS)
    if keys := sorted({*whole, *in_queues}):
        is_cut = MOST_TENANTS in (len(paused), len(in_queues))
        text = f"Paused tenants: {len(keys)}{'+' * is_cut}"
        found = _paused("tenants_paused", text, len(keys), partial(_oldest, whole, in_queues), figures)
        ends = [end for _, moved_to, end in paused if moved_to is None and end is not None]
        if in_queues:
            found = _in_queues(found, in_queues, is_all=not whole)
        elif len(ends) == len(keys) and not is_cut:
            found = _ending(found, max(ends))
        yield replace(found, is_lower_bound=is_cut, scope_key=keys[0] if len(keys) == 1 else None)


def _oldest(whole: list[str], in_queues: Mapping[str, queue_pauses.Stored], *, using: str) -> Origin | None:
    """Return the origin of the oldest of these pauses. A hold has none."""
    queues = {
        key: own
        for key, stored in in_queues.items()
        if (own := [queue for queue, entry in stored.items() if not queue_pauses.is_hold(entry)])
    }
    found = [origins.of_tenants(whole, using=using)] if whole else []
    return min(filter(None, [*found, *origins.in_queues(queues, using=using).values()]), default=None)


def _in_queues(found: Problem, pauses: Mapping[str, queue_pauses.Stored], *, is_all: bool) -> Problem:
    """Name the queues. They are also the finding's `name` if no tenant is paused as a whole."""
    entries = {(queue, queue_pauses.is_hold(each)) for own in pauses.values() for queue, each in own.items()}
    message = found.message
    for text, of_holds in (("Paused without an end in", False), ("Held for hours by RetryAfter in", True)):
        if queues := {queue for queue, is_hold in entries if is_hold == of_holds}:
            message += f" {text} {_listed(queues)}."
    return replace(found, message=message, name=_listed({queue for queue, _ in entries}) if is_all else "")


def _listed(queues: set[str]) -> str:
    return ", ".join(map(quoted, sorted(queues)[:_MOST_QUEUES])) + ", ..." * (len(queues) > _MOST_QUEUES)


def _ending(found: Problem, until: datetime) -> Problem:
    message = f"{found.message} Ends by {until.isoformat(timespec='seconds')}."
    return replace(found, until=until, message=message)


def _paused(
    kind: Kind, text: str, count: int, find: Callable[..., Origin | None], figures: Figures
) -> Problem:
    origin = find(using=figures.using) if "tenantfair_auditentry" in figures.readable else None
    if origin is not None:
        seconds = (figures.now - origin.at).total_seconds()
        text += f"{', the oldest' * (count > 1)} for {seconds:.0f} s, by {origin.actor}"
    return Problem(kind, count, 0, f"{text}.", origin=origin)
