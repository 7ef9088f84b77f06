"""The leader of a Patroni cluster is killed under load, and the fail-over outlasts every lease."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections import Counter
from contextlib import closing, contextmanager

import psycopg
import pytest

from tests.long.cluster.patroni import Cluster, documented_settings
from tests.long.processes.ledger import Ledger
from tests.long.processes.stage import ROOT, Stage, until

CAP = 2
LEASE_SECONDS = 8
WORKERS = 3
BUSY_TENANTS = ("acme", "globex", "initech")


def findings(acknowledged, runs, ledger):
    """Return the promises that were broken, each with its evidence."""
    completed = {str(run["run_id"]) for run in runs if run["status"] == "completed"}
    ended = {line["run"] for line in ledger.events("end")}
    # Completion resets claim_attempts, but worker_ids keeps an unmarked entry for each counted start.
    found = {
        "lost": sorted(set(acknowledged) - (completed & ended)),
        "over the cap": {tenant: most for tenant, most in ledger.most_at_once().items() if most > CAP},
        "attempt spent": [
            run
            for run in runs
            if run["failures"]
            or run["poisoned_at"]
            or sum("(interrupted)" not in each for each in run["worker_ids"]) > 1
        ],
    }
    return {promise: evidence for promise, evidence in found.items() if evidence}


@pytest.fixture
def cluster():
    with Cluster(documented_settings()) as cluster:
        yield cluster


@pytest.fixture
def stage(cluster, tmp_path):
    with psycopg.connect(cluster.url(), autocommit=True) as connection:
        connection.execute("CREATE DATABASE domain")
    settings = {"DEFAULT_MAX_ACTIVE_RUNS": CAP, "LEASE_SECONDS": LEASE_SECONDS, "RESERVE": 0}
    with closing(Stage(cluster, "domain", tmp_path, CONCURRENCY=6, **settings)) as stage:
        done = stage.manage("migrate", "tenantfair", "--verbosity=0")
        assert done.returncode == 0, done.stderr
        yield stage


@contextmanager
def enqueuing(stage):
    """Run two enqueuers during the block. Yield a function that returns the ids of their committed runs."""
    path = stage.folder / "acknowledged"
    command = [sys.executable, "-m", "tests.long.cluster.enqueuer", *BUSY_TENANTS]
    environment = stage.environment() | {"DJANGO_SETTINGS_MODULE": "tests.long.processes.settings"}
    with path.open("ab") as output:
        options = {"cwd": ROOT, "env": environment, "stdin": subprocess.PIPE, "stdout": output}
        with subprocess.Popen(command, **options) as first, subprocess.Popen(command, **options) as second:
            yield lambda: path.read_text().split()
    assert (first.returncode, second.returncode) == (0, 0)


def fill_threads(stage, gates):
    """Start a worker and occupy all its threads: two runs for each gate, which fill a new tenant's cap.

    One run of each pair uses the database after its gate. Return the tenants, and the other run of each.
    """
    worker = stage.start_worker()
    holding = {}
    for gate in gates:
        tenant = f"{worker.worker_pid}-{gate.path.name}"
        (holding[tenant],) = stage.enqueue("hold", str(gate), tenant=tenant)
        (writing,) = stage.enqueue("write", str(gate), tenant=tenant)
        for run_id in (holding[tenant], writing):
            assert stage.until_started(run_id)[0]["pid"] == worker.worker_pid
    return holding


def until_all_workers_work(stage):
    """Wait until every worker has started runs of the enqueuers since this call."""
    seen = len(stage.ledger.events("start"))

    def all_work():
        starts = [line for line in stage.ledger.events("start")[seen:] if line["tenant"] in BUSY_TENANTS]
        counts = Counter(line["pid"] for line in starts)
        return all(counts[worker.worker_pid] >= 5 for worker in stage.workers)

    until(all_work, "every worker starts runs")


def until_listening(stage):
    sql = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%'"
    until(lambda: len(stage.query(sql)) == WORKERS, "every worker listens")


def until_leases_have_expired(stage, standby):
    sql = f"SELECT max(claimed_at) < now() - interval '{LEASE_SECONDS} s' FROM tenantfair_run"
    until(lambda: standby.ask(sql, stage.database), "all leases have expired")


def test_a_fail_over_loses_no_run_exceeds_no_cap_and_spends_no_attempt(cluster, stage):
    # Tasks that end before the fail-over, during it, and after it.
    gates = before, during, after = [stage.gate() for _ in range(3)]
    holding = {}
    for _ in range(WORKERS):
        holding |= fill_threads(stage, gates)
    for tenant in holding:
        stage.enqueue("quick", tenant=tenant)
    before.open()
    leader = cluster.leader()

    with enqueuing(stage) as acknowledged:
        until_all_workers_work(stage)
        leader.kill()
        for worker in stage.workers:
            worker.until_said("The database cannot take writes")
        during.open()
        until(lambda: all("does not count" in worker.said() for worker in stage.workers), "tasks are excused")
        # Workers do not reconnect at the same moment. This one does only after the others have claimed.
        slow = stage.workers[0]
        slow.signal(signal.SIGSTOP)
        started = len(stage.ledger.events("start"))
        until_leases_have_expired(stage, next(node for node in cluster.nodes if node is not leader))
        until(lambda: len(stage.ledger.events("start")) > started + 5, "work goes on at the new leader")
        slow.signal(signal.SIGCONT)
        so_far = len(acknowledged())
        until(lambda: len(acknowledged()) > so_far + 20, "the enqueuers go on")
        until_all_workers_work(stage)
        until_listening(stage)
    after.open()
    unfinished = "SELECT 1 FROM tenantfair_run WHERE status = 'running' AND poisoned_at IS NULL"
    until(lambda: not stage.query(unfinished), "all runs end")

    assert findings(acknowledged(), stage.query("SELECT * FROM tenantfair_run"), stage.ledger) == {}
    assert set(stage.statuses()) == {"completed"}
    starts = Counter(line["run"] for line in stage.ledger.events("start"))
    assert {starts[run_id] for run_id in holding.values()} == {1}
    assert {line["pid"] for line in stage.ledger.lines()} == {worker.worker_pid for worker in stage.workers}
    for worker in stage.workers:
        worker.signal(signal.SIGTERM)
    assert [worker.exit_code() for worker in stage.workers] == [0] * WORKERS
    doctor = stage.manage("tenantfair_doctor")
    assert doctor.returncode == 0, doctor.stdout + doctor.stderr


def test_the_judge_reports_each_broken_promise(tmp_path):
    ledger = Ledger(tmp_path / "ledger")
    line = {"tenant": "acme", "pid": 1, "attempt": 1}
    events = [
        line | {"event": event, "run": run, "at": at}
        for at, event in enumerate(["start", "end"])
        for run in "abc"
    ]
    ledger.path.write_text("".join(json.dumps(event) + "\n" for event in events))
    sound = {"status": "completed", "failures": 0, "poisoned_at": None, "worker_ids": ["w"]}
    spent = [sound | {"run_id": "a", "failures": 1}, sound | {"run_id": "b", "worker_ids": ["v", "w"]}]

    found = findings("abcd", [*spent, sound | {"run_id": "d"}], ledger)

    assert found == {"lost": ["c", "d"], "over the cap": {"acme": 3}, "attempt spent": spent}
