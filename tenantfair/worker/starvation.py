"""Finds limits under which the long runs of one tenant can take every thread of all workers."""

from __future__ import annotations

import json

from tenantfair.db import Database
from tenantfair.runs.capacity import read_capacity
from tenantfair.worker.config import WorkerConfig


def warning(config: WorkerConfig) -> str | None:
    """Return a warning if one tenant's cap or weight covers the threads of a queue that the worker serves."""
    if not config.settings.has_tenants or not (rows := Database(config.using).rows("largest_tenant")):
        return None
    ((share, queue_caps, largest),) = rows
    if share == "slots" and not config.reserve_under(share):
        return None  # the weight changes nothing: any tenant may borrow every thread
    capacity = read_capacity(config.using)
    for queue in config.queues or (None,):
        most = min(largest, json.loads(queue_caps).get(queue, largest))
        threads = sum(worker.threads for worker in capacity.serving(queue))
        if 0 < threads <= most:
            workers = f"the live workers of the queue {queue!r}" if queue else "the live workers"
            remedy = (
                f"Keep each tenant's weight or cap below {threads}"
                if share == "slots"
                else 'Set TENANTFAIR["SHARE"] = "slots", which reserves threads, or lower the cap'
            )
            return (
                f"One tenant may have {most} runs in progress, and {workers} have {threads} threads,"
                f" so its long runs can keep all other tenants waiting. {remedy}"
            )
    return None
