"""Workers are killed, drained and disconnected at random under Celery tasks with and without `acks_late`."""

import os
import random
import signal
from collections import Counter

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_celery import APP, noted, send

KINDS = ["charge", "repeatable"]
TASKS, FAULTS = 160, ["kill", "drain", "disconnect"] * 2


def disconnect(stage):
    stage.query(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
        " WHERE datname = current_database() AND pid <> pg_backend_pid()"
    )


# FAULT_SEEDS="3 4" tries others.
@pytest.mark.parametrize("seed", os.environ.get("FAULT_SEEDS", "1").split())
@pytest.mark.parametrize("pool", ["threads", "processes"])
def test_no_task_without_acks_late_begins_twice_and_none_is_left_unfinished(make_stage, pool, seed):
    stage = make_stage(
        CELERY={"APP": APP}, CONCURRENCY=6, DEFAULT_MAX_ACTIVE_RUNS=8, STOP_GRACE=1, MAX_ATTEMPTS=10
    )
    chance, options = random.Random(f"{seed} {pool}"), [f"--pool={pool}", "--drain-timeout=0"]
    # One task of each kind waits here for the first kill, so that the faults are sure to hit both.
    gate = stage.gate()
    held = [f"{name}.apply_async([0, '{gate}'], link_error=note_failure.s())" for name in KINDS]
    send(stage, *held, tenant="initech")
    for tenant in ("acme", "globex"):
        calls = [
            f"{chance.choice(KINDS)}.apply_async([{seconds}], link_error=note_failure.s())"
            for seconds in chance.choices([0, 0, 0.05, 0.2], k=TASKS // 2)
        ]
        send(stage, *calls, tenant=tenant)

    worker = stage.start_worker(*options)
    until(lambda: len(noted(stage, "held")) == len(KINDS), "both wait at the gate")
    for fault in ["kill", *chance.sample(FAULTS, len(FAULTS))]:
        count = min(len(noted(stage, "begin")) + chance.randint(3, 15), TASKS)
        until(lambda count=count: len(noted(stage, "begin")) >= count, "more tasks begin")
        if fault == "disconnect":
            disconnect(stage)
            continue
        worker.signal(signal.SIGKILL if fault == "kill" else signal.SIGTERM)
        worker.exit_code()
        gate.open()
        worker = stage.start_worker(*options)
    unfinished = "SELECT id FROM tenantfair_run WHERE finished_at IS NULL"
    until(lambda: not stage.query(unfinished), "all runs have ended", seconds=240)

    rows = stage.query("SELECT run_id::text, task_path, status, errors FROM tenantfair_run")
    begun = Counter(task for (task,) in noted(stage, "begin", "task"))
    told = dict(noted(stage, "errback", "task", "error"))
    once = [row for row in rows if row["task_path"] == "celery:charge"]
    late = [row for row in rows if row["task_path"] == "celery:repeatable"]
    assert len(once) + len(late) == TASKS + len(KINDS)
    assert [row for row in once if begun[row["run_id"]] > 1] == []
    assert [row for row in once + late if row["status"] == "completed" and not begun[row["run_id"]]] == []
    assert {row["run_id"] for row in once + late if row["status"] != "completed"} == set(told)
    assert "WorkerLostError" not in {told.get(row["run_id"]) for row in late}
    assert "WorkerLostError" in told.values()
    assert any(begun[row["run_id"]] > 1 for row in late)
