"""Finds each queue's waits that no pause, cap, rate or key explains. `QUEUE_MAX_WAIT` applies to those."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final

from tenantfair.conf import get_settings
from tenantfair.conf.values import MAX_CAP
from tenantfair.core.reasons import LIMIT_CAUSES
from tenantfair.core.values import listed_queues
from tenantfair.db import Database
from tenantfair.models import Partition
from tenantfair.monitoring.loads import TenantLoad, Wait, has_just_finished, has_just_moved
from tenantfair.policy import DefaultPolicy, QueueLimit, queue_overrides
from tenantfair.runs.explanation.capacity import Capacity

# So many queues without a target are probed, and have a series of their own.
MOST_QUEUES: Final = 50


def targets() -> dict[str, timedelta]:
    """Return how long a run may wait, by queue."""
    return {queue: timedelta(seconds=most) for queue, most in get_settings().queue_max_wait.items()}


def watched_queues(capacity: Capacity, waits: Iterable[Wait]) -> list[str]:
    """Return the queues that have a target, and the first others. Those that the project names come first."""
    named = listed_queues().union(*(worker.queues or () for worker in capacity.workers))
    seen = {wait.queue for wait in waits if wait.queue} - named
    aimed = targets()
    return [*aimed, *[name for name in (*sorted(named), *sorted(seen)) if name not in aimed][:MOST_QUEUES]]


def unexplained(
    loads: Sequence[TenantLoad], capacity: Capacity, policy: DefaultPolicy, using: str
) -> dict[str, list[Wait]]:
    """Return by queue the waits that only the workers explain, the longest first.

    Between two runs, a worker reports a free thread and a capped tenant has a free slot. So an overloaded
    queue and a capped tenant look alike for a moment, and only the size of the caps tells them apart.
    """
    free = [wait for load in loads for wait in load.waits if wait.cause not in LIMIT_CAUSES]
    by_queue = defaultdict(list)
    for wait in sorted(_without_paused_tasks(free, policy, using), key=lambda wait: wait.since):
        if wait.queue is not None:
            by_queue[wait.queue].append(wait)
    finishing = {load.scope_key: load for load in loads if has_just_finished(load)}
    keys = {wait.scope_key for wait in free if has_just_moved(wait) or wait.scope_key in finishing}
    if policy.mode == "legacy" or not keys:
        return dict(by_queue)
    rows = Partition.objects.using(using).only("max_active", "group_key", "queue_caps")
    tenants = rows.in_bulk(keys)
    tenants |= rows.in_bulk({row.group_key for row in tenants.values() if row.group_key})

    def was_at_cap(wait: Wait) -> bool:
        # Beside a flood, no thread need be free between two runs.
        if (load := finishing.get(wait.scope_key)) is None:
            return False
        # Its running runs are not counted by queue.
        queue = wait.queue if all(each.queue == wait.queue for each in load.waits) else None
        return int(load.running) + 1 >= _cap(wait.scope_key, tenants, policy, queue)

    for queue, own in by_queue.items():
        for moving in [list(filter(rule, own)) for rule in (has_just_moved, was_at_cap)]:
            if moving and _caps_set_the_pace(queue, moving, tenants, capacity, policy):
                own[:] = [wait for wait in own if wait not in moving]
    return {queue: own for queue, own in by_queue.items() if own}


def _without_paused_tasks(waits: list[Wait], policy: DefaultPolicy, using: str) -> Iterator[Wait]:
    """Skip the runs of paused tasks. Those enqueued during the pause are due until a claim meets them."""
    params = {
        "scope_keys": [wait.scope_key for wait in waits],
        "queues": [wait.queue for wait in waits],
        "times": [wait.since for wait in waits],
        "tasks": list(policy.paused_tasks),
    }
    rows = Database(using).rows("waits_beside_paused_tasks", params) if policy.paused_tasks else []
    later: dict[int, datetime | None] = dict(rows)
    for ordinal, wait in enumerate(waits, start=1):
        if since := later.get(ordinal, wait.since):
            yield replace(wait, since=since, wait=wait.wait - (since - wait.since))


def _caps_set_the_pace(
    queue: str, waits: list[Wait], tenants: Mapping[str, Partition], capacity: Capacity, policy: DefaultPolicy
) -> bool:
    """Return whether the queue has a thread for each run that the caps of these waits allow."""
    by_group: Counter[str] = Counter()
    for key in {wait.scope_key for wait in waits} & tenants.keys():
        by_group[tenants[key].group_key or key] += _cap(key, tenants, policy, queue)
    allowed = sum(min(runs, _cap(group, tenants, policy)) for group, runs in by_group.items())
    shared_cap = policy.queue_limits.get(queue, QueueLimit()).cap or MAX_CAP
    threads = sum(worker.threads for worker in capacity.serving(queue))
    # A tenant's first run may take a reserved thread.
    return min(allowed, shared_cap) <= min(max(capacity.unreserved(queue), len(by_group)), threads)


def _cap(key: str, tenants: Mapping[str, Partition], policy: DefaultPolicy, queue: str | None = None) -> int:
    own = (key in tenants and tenants[key].max_active) or policy.cap or MAX_CAP
    caps = queue_overrides.in_force(tenants[key].queue_caps if key in tenants else None, policy.queue_caps)
    return min(own, caps.get(queue or "", MAX_CAP))
