"""The warning about a server whose connections may run out. Workers log it too."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from django.utils import translation

from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.execution.connections import pools
from tenantfair.models import WorkerStatus
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.records import Problem, Thresholds
from tenantfair.runs.explanation import server_waits

# For claims, heartbeats and notifications, and one that outcomes, maintenance and reports share.
_OWN_CONNECTIONS: Final = 4
# The rest of a limit is for web processes, short-lived connections, and workers that overlap in a deployment.
_MOST_PERCENT: Final = 80


class WorkerSize(NamedTuple):
    """What decides how many connections a worker can use. `event_loop` is None if that is not known."""

    worker_id: str
    concurrency: int
    event_loop: bool | None = None


def scarce(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find a limit on connections that the live workers can nearly fill, or that is nearly filled.

    The full server of another database comes first: only the tasks that wait for it show that.
    """
    if figures.among is not None:
        return
    if wait := server_waits.most_awaited(figures.capacity.awaited().values()):
        kind, count, alias = wait.waits_for, wait.sessions, wait.full_database
        with translation.override(None):
            message = f"{server_waits.sentence(kind, count, alias)} {server_waits.advice(kind, alias)}"
        found = Problem("connections_scarce", count, 0, message)
        yield replace(found, waits_for=kind, waiting_sessions=count, full_database=alias)
    elif problem := shortage(live_workers(figures.using), figures.using):
        yield problem


def live_workers(using: str) -> list[WorkerSize]:
    """Return the sizes of the workers that have reported lately, without those that were just killed."""
    rows = WorkerStatus.objects.using(using).live().order_by("started_at")
    # A replacement with a fixed id takes the place of its predecessor.
    threads = {(name, host): size for name, host, size in rows.values_list("worker_id", "host", "threads")}
    sizes = [WorkerSize(name, size) for (name, _), size in threads.items()]
    if len(sizes) < 2:
        return sizes
    connected = Database(using).rows("connected_workers", {"workers": [each.worker_id for each in sizes]})
    # If no worker has a session under its name, as behind some poolers, the names tell nothing.
    return [each for each in sizes if (each.worker_id,) in connected] or sizes


def shortage(workers: Sequence[WorkerSize], using: str) -> Problem | None:
    """Return a warning about the tightest limit if `workers`, or the present sessions, come close to it."""
    database = Database(using)
    limits = database.dicts("connection_limits", {"workers": [worker.worker_id for worker in workers]})
    # A pooler reports a process id of its own. Its clients share sessions, so only those in use count.
    is_direct = limits[0]["pid"] == database.connection.connection.info.backend_pid
    lowest = min(limit["allowed"] for limit in limits)
    needed = sum(_connections_of(worker, lowest) for worker in workers) if is_direct else 0
    full = [limit for limit in limits if limit["used"] >= limit["allowed"]]
    worst = max(full or limits, key=lambda limit: max(needed, limit["used"]) / max(limit["allowed"], 1))
    used, allowed = worst["used"], worst["allowed"]
    if 100 * max(needed, used) <= _MOST_PERCENT * allowed:
        return None
    if used >= allowed:
        demand = f"The server is full, so tasks wait for a connection. In use: {used}"
    elif needed > used:
        demand = f"Workers and their tasks can use {needed} connections"
    else:
        demand = f"Connections in use: {used}"
    message = (
        f"{demand}, and {worst['name']} allows {allowed} for all clients."
        " Raise the limit, run fewer workers or threads, or use a pooler."
    )
    return Problem("connections_scarce", max(needed, used), allowed, message)


def _connections_of(worker: WorkerSize, allowed: int) -> int:
    settings = get_settings()
    if (event_loop := worker.event_loop) is None:
        # A report does not tell. A worker with that many threads has warned of them at its own start.
        event_loop = settings.event_loop or worker.concurrency > allowed
    for_tasks = pools.turns_for_loop(settings.aliases).size if event_loop else worker.concurrency
    return _OWN_CONNECTIONS + min(worker.concurrency, for_tasks + (settings.event_loop_sync_connections or 0))
