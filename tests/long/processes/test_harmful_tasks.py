"""However one tenant's 200 runs crash or freeze a worker, they are found out, and no other run fails."""

import signal
from collections import Counter

import pytest

from tests.long.processes.harmful_tasks import QUIET
from tests.long.processes.stage import require_init, until

TASKS = "tests.long.processes.harmful_tasks"
OPTIONS = {"lone": (), "PID 1": (), "supervised": ("--processes=2", "--concurrency=6")}
OPTIONS |= dict.fromkeys(["pool", "pool as PID 1"], ("--pool=processes",))
DIED, TIMED_OUT = "tenantfair.exceptions.ProcessDied", "tenantfair.exceptions.TaskTimeout"
# By harm: the task, and the class and the text of the guilty run's error.
HARMS = {
    "segfault": ("unlimited", DIED, "was killed by signal 11 (SIGSEGV)"),
    "exit": ("unlimited", DIED, "ended with exit code 3"),
    "memory": ("unlimited", DIED, "was killed by signal 9 (SIGKILL)"),
    "container": ("unlimited", DIED, "was killed by signal 11 (SIGSEGV)"),
    "sleep": ("limited", TIMED_OUT, "time limit"),
    "gil_asleep": ("limited", TIMED_OUT, "time limit"),
    "lock": ("limited", TIMED_OUT, "time limit"),
}


@pytest.mark.parametrize(
    ("how", "worker"),
    [
        *((how, "lone") for how in ("exit", "container", "sleep", "gil_asleep", "lock")),
        *((how, "supervised") for how in ("segfault", "memory", "sleep", "gil_asleep")),
        *((how, "PID 1") for how in ("segfault", "sleep", "gil_asleep")),
        *((how, "pool") for how in ("memory", "sleep", "lock")),
        *((how, "pool as PID 1") for how in ("segfault", "gil_asleep")),
    ],
)
def test_quiet_tenants_lose_nothing(make_stage, how, worker):
    (task, error_class, error_text), options = HARMS[how], OPTIONS[worker]
    schedule = {"task": f"{TASKS}.tick", "every": 2, "tenants": f"{TASKS}.quiet_tenants"}
    stage = make_stage(
        DEFAULT_MAX_ACTIVE_RUNS=8,
        CONCURRENCY=12,
        LEASE_SECONDS=4,
        STOP_GRACE=1,
        FREEZE_TIMEOUT=4,
        MAX_ATTEMPTS=3,
        PERIODIC={"tick": schedule},
    )
    if "PID 1" in worker:
        require_init()
        stage.as_init = True
    stage.start_worker(*options)
    quiet = [stage.enqueue("harmful_tasks.long", 10, tenant=tenant)[0] for tenant in QUIET]
    for run_id in quiet:
        stage.until_started(run_id)

    stage.enqueue(f"harmful_tasks.{task}", how, tenant="bad", count=200)
    for tenant in QUIET:
        quiet += stage.enqueue("harmful_tasks.short", tenant=tenant, count=4)

    def serve_until(sql, what):
        def is_done():
            # As a service manager does.
            if stage.workers[-1].process.poll() is not None:
                stage.start_worker(*options, ready=False)
            return stage.query(sql)

        return until(is_done, what, seconds=120)

    with stage.watched():
        serve_until(
            "SELECT 1 FROM tenantfair_run WHERE tenant_id <> 'bad' AND tick IS NULL"
            " HAVING bool_and(finished_at IS NOT NULL OR poisoned_at IS NOT NULL)",
            "the quiet runs end",
        )
        # A crashed run waits behind its tenant's backlog, and each crash costs a start of Django.
        stage.query(
            "DELETE FROM tenantfair_run WHERE id IN (SELECT id FROM tenantfair_run"
            " WHERE tenant_id = 'bad' AND claim_token IS NULL ORDER BY id OFFSET 2 FOR UPDATE SKIP LOCKED)"
        )
        set_aside = "poisoned_at IS NOT NULL" if error_class == DIED else "failures > 0"
        (guilty,) = serve_until(
            f"SELECT errors FROM tenantfair_run WHERE tenant_id = 'bad' AND {set_aside}"
            " ORDER BY updated_at DESC LIMIT 1",
            "a guilty run is set aside",
        )
        (last,) = stage.query("SELECT max(tick) AS tick FROM tenantfair_run")
        ticks = f"FROM tenantfair_run WHERE tick <= '{last['tick'].isoformat()}'"
        serve_until(f"SELECT 1 {ticks} HAVING bool_and(finished_at IS NOT NULL)", "the runs of the ticks end")
    stage.workers[-1].signal(signal.SIGTERM)

    fired = stage.query(f"SELECT run_id::text, tenant_id, tick {ticks}")
    assert len({run["tick"] for run in fired}) > 1
    assert Counter((run["tick"], run["tenant_id"]) for run in fired) == {
        (run["tick"], tenant): 1 for run in fired for tenant in QUIET
    }
    starts = Counter(line["run"] for line in stage.ledger.events("start"))
    for run_id in (*quiet, *(run["run_id"] for run in fired)):
        run = stage.run(run_id)
        assert (run["status"], run["failures"], run["errors"]) == ("completed", 0, []), run["task_path"]
        assert 1 <= starts[run_id] <= (1 if "pool" in worker else 3)
    assert guilty["errors"][-1]["exception_class_path"] == error_class
    assert error_text in guilty["errors"][-1]["traceback"]
