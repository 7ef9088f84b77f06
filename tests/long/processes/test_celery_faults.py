"""Kills, drains, hangs and lost connections come at random under Celery tasks, some with `acks_late`."""

import os
import random
import signal
from collections import Counter
from functools import partial

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_celery import APP, noted, send

KINDS = ["charge", "repeatable"]
TASKS, FAULTS = 160, ["kill", "drain", "disconnect", "hang"] * 2


def disconnect(stage):
    stage.query(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
        " WHERE datname = current_database() AND pid <> pg_backend_pid()"
    )


def ids(stage, condition):
    return {
        row["id"] for row in stage.query(f"SELECT run_id::text AS id FROM tenantfair_run WHERE {condition}")
    }


def beside_a_task(stage, harm, number):
    """Call `harm` while a task without `acks_late` waits at a gate. It returns once the harm is done."""
    gate, held = stage.gate(), len(noted(stage, "held"))
    send(stage, f"charge.apply_async([0, '{gate}'], link_error=note_failure.s())", tenant=f"quiet {number}")
    until(lambda: len(noted(stage, "held")) > held, "it waits at its gate")
    harm()
    gate.open()


def hang(stage, worker, pool, number):
    text = " started on " if pool == "threads" else "has reached its time limit"
    before = worker.said().count(text)
    send(stage, "hang.apply_async(['sleep'], time_limit=0.5)", tenant=f"hanging {number}")
    until(lambda: worker.said().count(text) > before, "the hang is dealt with")


def drain(stage, worker):
    worker.signal(signal.SIGTERM)
    worker.until_said(" drains")
    late = (
        "task_path = 'celery:repeatable' AND claim_token IS NOT NULL AND claimed_at > now() - interval '1 s'"
    )
    until(lambda: not ids(stage, late), "the runs that can start again are given back")


# FAULT_SEEDS="3 4" tries others.
@pytest.mark.parametrize("seed", os.environ.get("FAULT_SEEDS", "1").split())
@pytest.mark.parametrize("pool", ["threads", "processes"])
def test_no_task_without_acks_late_begins_twice_or_fails_for_anothers_sake(make_stage, pool, seed):
    stage = make_stage(
        CELERY={"APP": APP}, CONCURRENCY=6, DEFAULT_MAX_ACTIVE_RUNS=8, STOP_GRACE=1, MAX_ATTEMPTS=10
    )
    stage.tenantfair["LEASE_SECONDS"] = 10  # a lease that a busy machine loses would fail a task too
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
    # The runs whose own process or connection may have been killed.
    exposed = set()
    for number, fault in enumerate(["kill", *chance.sample(FAULTS, len(FAULTS))]):
        count = min(len(noted(stage, "begin")) + chance.randint(3, 15), TASKS)
        until(lambda count=count: len(noted(stage, "begin")) >= count, "more tasks begin")
        if fault == "hang":
            beside_a_task(stage, partial(hang, stage, worker, pool, number), number)
            continue
        ended = ids(stage, "finished_at IS NOT NULL")
        if fault == "drain":
            beside_a_task(stage, partial(drain, stage, worker), number)
        elif fault == "kill":
            worker.signal(signal.SIGKILL)
            exposed |= ids(stage, "claim_token IS NOT NULL")
        else:
            disconnect(stage)
            exposed |= ids(stage, "started_at IS NOT NULL") - ended
            continue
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
    assert len(once) + len(late) == TASKS + len(KINDS) + FAULTS.count("drain") + FAULTS.count("hang")
    assert [row for row in once if begun[row["run_id"]] > 1] == []
    assert [row for row in once + late if row["status"] == "completed" and not begun[row["run_id"]]] == []
    assert {row["run_id"] for row in once + late if row["status"] != "completed"} == set(told)
    assert "WorkerLostError" not in {told.get(row["run_id"]) for row in late}
    assert set(told) <= exposed
    assert [row["status"] for row in rows if row["task_path"] == "celery:hang"] == ["failed"] * 2
    assert "WorkerLostError" in told.values()
    assert any(begun[row["run_id"]] > 1 for row in late)
