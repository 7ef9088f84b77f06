"""The floors of W6: a queue of the simplest statements, which runs nothing."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import LiteralString

from tests.benchmarks.claimers import claimer, finisher
from tests.benchmarks.rows import FLOOR, OWN_FLOOR
from tests.benchmarks.server import connect
from tests.benchmarks.starts import LONGEST_SECONDS, paced

_BATCH = 1_000
_INSERT: Mapping[str, LiteralString] = {
    FLOOR: "INSERT INTO job (id, tenant, payload) SELECT n, 't0', '{}' FROM unnest(%s::bigint[]) AS n",
    OWN_FLOOR: """
        INSERT INTO tenantfair_run (run_id, tenant_id, task_path, args, kwargs, wake_at)
        SELECT gen_random_uuid(), 't0', 'bare', '[]', '{}', now() FROM unnest(%s::bigint[])
    """,
}


def fill(variant: str, url: str, runs: int) -> float:
    """Insert whole thousands of `runs` in one transaction, and return how many a second."""
    with connect(url) as session:
        session.execute("ALTER TABLE tenantfair_run DISABLE TRIGGER USER")
        start = time.perf_counter()
        with session.transaction():
            for first in range(0, runs, _BATCH):
                session.execute(_INSERT[variant], [list(range(first, first + _BATCH))])
        return runs / (time.perf_counter() - start)


def drainer(variant: str, url: str, places: int) -> Callable[[], float]:
    """Run in a client process: claim and complete all there is, and return how many a second."""
    claim, finish = claimer(variant, url, places), finisher(variant, url)

    def drain() -> float:
        runs, start = 0, time.perf_counter()
        while found := claim():
            finish([handle for _, handle in found])
            runs += len(found)
        return runs / (time.perf_counter() - start)

    return drain


def idler(variant: str, url: str, number: int, *, listens: bool) -> Callable[[], list[float]]:
    """Run in two client processes: one inserts and notifies in a statement, the other is woken and claims.

    Returns the seconds of each enqueue; if it `listens`, those from before each enqueue to its claim.
    """
    session = connect(url)
    if not listens:
        statement = f"WITH inserted AS ({_INSERT[variant]}) SELECT pg_notify('floor', %s)"
        ids = iter(range(-number, 0))
        return lambda: paced(lambda now: session.execute(statement, [[next(ids)], repr(now)]), number)
    claim = claimer(variant, url, 1)
    session.execute("LISTEN floor")

    def listen() -> list[float]:
        waits = []
        for notification in session.notifies(timeout=LONGEST_SECONDS, stop_after=number):
            if claim():
                waits.append(time.time() - float(notification.payload))
        if len(waits) < number:
            raise RuntimeError(f"{len(waits)} of {number} runs were claimed")
        return waits

    return listen
