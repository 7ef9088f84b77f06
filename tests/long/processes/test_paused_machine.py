"""When the database and the command stand still together for longer than a lease, no task starts twice."""

import os
import signal
import time
from collections import Counter
from contextlib import suppress

import psutil
import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_celery import APP, noted, send

LEASE, TASKS = 3, 5


def pause(*roots):
    """Stop these processes and all their descendants for longer than a lease, and wake them in this order."""
    family = [each for root in map(psutil.Process, roots) for each in (root, *root.children(recursive=True))]

    def tell(number):
        for process in family:
            with suppress(ProcessLookupError):
                os.kill(process.pid, number)

    try:
        tell(signal.SIGSTOP)
        time.sleep(LEASE + 1)  # the fault itself
    finally:
        tell(signal.SIGCONT)


@pytest.mark.parametrize("pauses", [3, 20])
@pytest.mark.parametrize("kind", ["threads", "celery"])
def test_no_task_starts_twice(make_stage, kind, pauses):
    stage = make_stage(LEASE_SECONDS=LEASE, DEFAULT_MAX_ACTIVE_RUNS=100, POLL_INTERVAL=0.05)
    del stage.tenantfair["CONCURRENCY"], stage.tenantfair["RESERVE_PROCESS"]
    gate = stage.gate()
    if kind == "celery":
        stage.tenantfair["CELERY"] = {"APP": APP}
        send(stage, *[f"charge.delay(0, '{gate}')"] * TASKS)
    else:
        stage.enqueue("hold", str(gate), count=TASKS)
    worker = stage.start_worker()
    if kind == "threads":
        worker.until_said("reserved threads")
    until(lambda: len(noted(stage, "held" if kind == "celery" else "start")) == TASKS, "all tasks wait")
    tokens = "SELECT claim_token FROM tenantfair_run ORDER BY id"
    before = stage.query(tokens)

    for number in range(pauses):
        pause(*[stage.server.pid, worker.pid][:: (-1) ** number])
        until(
            lambda: (
                not stage.query(
                    f"SELECT id FROM tenantfair_run WHERE claimed_at < now() - interval '{LEASE} s'"
                )
            ),
            "the leases are renewed",
        )
        assert stage.query(tokens) == before, worker.said()
    gate.open()
    stage.until_all("completed")

    starts = noted(stage, "begin", "task") if kind == "celery" else noted(stage, "start", "run")
    assert list(Counter(starts).values()) == [1] * TASKS
