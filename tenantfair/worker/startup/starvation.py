"""Finds limits under which the long runs of a few tenants can take every thread of all workers."""

from __future__ import annotations

import json

from tenantfair.db import Database
from tenantfair.runs.explanation.capacity import read_capacity
from tenantfair.worker.config import WorkerConfig


def warning(config: WorkerConfig) -> str | None:
    """Return a warning if the worker is too small for a reserve, or if caps or weights defeat it."""
    if config.part == "lender":
        return None  # the reserve starts later, and so sees the threads of both
    database = Database(config.using)
    if not config.settings.has_tenants or not (rows := database.rows("largest_tenant")):
        return None
    ((share, queue_caps, largest),) = rows
    if share == "slots" and config.wanted_reserve == 0:
        return None  # the operator lets any tenant borrow every thread
    if share == "slots" and not config.reserve_under(share):
        return (
            f"A worker with a concurrency of {config.concurrency} reserves no thread, so one tenant's long"
            " runs can take them all. Pass --reserve 1 with at least two threads, or --reserve 0 to accept it"
        )
    capacity = read_capacity(config.using)
    for name, limit in config.settings.queue_limits.items():
        cap, lent = limit.get("cap"), capacity.unreserved(name)
        if (
            cap
            and 0 < lent <= cap
            and any(each.queues != frozenset([name]) for each in capacity.serving(name))
        ):
            return (
                f"QUEUE_LIMITS allows {cap} runs in {name!r}, and its live workers have {lent} unreserved"
                " threads, so their other queues can wait for those runs. Lower the cap, or raise the"
                " concurrency"
            )
    for queue in config.queues or (None,):
        most = min(largest, json.loads(queue_caps).get(queue, largest))
        threads = sum(worker.threads for worker in capacity.serving(queue))
        workers = f"the live workers of the queue {queue!r}" if queue else "the live workers"
        reserve = sum(worker.reserve for worker in capacity.serving(queue)) if share == "slots" else 0
        if threads == reserve:
            continue  # the workers that lend have not reported yet, or have ended
        if threads == 1:
            return (
                f"One tenant's long runs can keep all other tenants waiting, because {workers} have only one"
                " thread. Run more threads"
            )
        if threads <= most:
            remedy = (
                f"Keep each tenant's weight or cap below {threads}"
                if share == "slots"
                else 'Set TENANTFAIR["SHARE"] = "slots", which reserves threads, or lower the cap'
            )
            return (
                f"One tenant may have {most} runs in progress, and {workers} have {threads} threads,"
                f" so its long runs can keep all other tenants waiting. {remedy}"
            )
        if reserve and (weights := max(most, database.value("busy_weights"))) > reserve:
            return (
                f"Weights entitle tenants to {weights} threads, and {workers} reserve only {reserve}, so a"
                " quiet tenant can have to wait for long runs. Raise the reserve, or lower the weights"
            )
    return None
