"""One worker command on three PostgreSQL servers, of which one stops, hangs or is read-only."""

import itertools
import json
import os
import signal
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import psycopg
import pytest

from example_project.devserver.postgres import PrivateServer
from tests.long.processes.stage import ROOT, Stage, until

SETTINGS = "tests.long.processes.three_servers"
ALIASES = ("default", "east", "west")
_numbers = itertools.count(1)


def administer(server, statement):
    with psycopg.connect(server.dsn, autocommit=True) as connection:
        connection.execute(statement)


@pytest.fixture(scope="module")
def servers(process_server, migrated, tmp_path_factory):
    """The server of each alias, with a migrated database to copy."""
    folder = tmp_path_factory.mktemp("servers")

    def migrate(server):
        administer(server, f"CREATE DATABASE {migrated}")
        done = Stage(server, migrated, folder).manage("migrate", "--verbosity=0")
        assert done.returncode == 0, done.stderr

    with PrivateServer() as east, PrivateServer() as west:
        with ThreadPoolExecutor() as pool:
            list(pool.map(migrate, (east, west)))
        yield dict(zip(ALIASES, (process_server, east, west), strict=True))
        east.halt("immediate")
        west.halt("immediate")


@pytest.fixture
def stages(servers, migrated, tmp_path, monkeypatch):
    """A stage for each alias, all with one ledger. Commands are started on the first."""
    name = f"many_{next(_numbers)}"
    settings = {"DATABASES": ALIASES, "DATABASE_FOR_TENANT": f"{SETTINGS}.database_for", "LEASE_SECONDS": 12}
    for server in servers.values():
        administer(server.start(), f"CREATE DATABASE {name} TEMPLATE {migrated}")
    monkeypatch.setenv("PROCESS_SERVERS", json.dumps({alias: servers[alias].url(name) for alias in ALIASES}))
    made = [Stage(server, name, tmp_path, **settings) for server in servers.values()]
    made[0].settings = SETTINGS
    yield made
    made[0].close()


@contextmanager
def frozen(stage):
    """Stop every process of the stage's server: its sockets stay open, and nothing answers."""
    pids = [stage.server.pid]
    try:
        with stage.connect() as connection:
            os.kill(pids[0], signal.SIGSTOP)
            others = connection.execute("SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid()")
            pids += [pid for (pid,) in others]
        signal_all(pids, signal.SIGSTOP)
        yield
    finally:
        signal_all(pids, signal.SIGCONT)


def signal_all(pids, number):
    for pid in pids:
        with suppress(ProcessLookupError):  # a session has ended
            os.kill(pid, number)


def start_on_all(stage, *options):
    worker = stage.start_worker(*options, ready=False)
    for alias in ALIASES:
        worker.until_said(f" started on {alias!r}")
    return worker


def completed(*stages):
    return sum(stage.statuses().get("completed", 0) for stage in stages)


def fill(stage, alias, tenants, each):
    """Give each of a database's numbered tenants `each` short runs, and return their ids."""
    rows = stage.query(
        "INSERT INTO tenantfair_run (run_id, tenant_id, task_path, args, wake_at)"
        " SELECT gen_random_uuid(), %s || '-' || tenant, 'tests.long.processes.tasks.nap', '[0.02]', now()"
        " FROM generate_series(1, %s::int) AS tenant, generate_series(1, %s::int) RETURNING run_id::text",
        *(alias, tenants, each),
    )
    return [row["run_id"] for row in rows]


def test_300_tenants_with_one_server_stopped_and_started_and_one_tenant_moved(stages):
    default, east, west = stages
    ledger, gate, ids = default.ledger, default.gate(), []
    # On each server, one tenant stays at its cap throughout, with a backlog.
    heavy = [f"{alias}-100" for alias in ALIASES]
    for stage, tenant in zip(stages, heavy, strict=True):
        ids += stage.enqueue("hold", str(gate), tenant=tenant, count=30)
    worker = start_on_all(default, "--concurrency=16")
    until(lambda: len(ledger.events("start")) == 6, "the heavy tenants are at their caps")
    for stage, alias in zip(stages, ALIASES, strict=True):
        ids += fill(stage, alias, 99, 3)

    until(lambda: completed(west), "the third server is under load")
    west.server.halt("immediate")
    meanwhile = fill(default, "default", 99, 1) + fill(east, "east", 99, 1)
    until(lambda: completed(default, east) == 2 * 99 * 4, "the others complete their old and new runs")
    west.server.start()

    ids += meanwhile + fill(east, "east", 99, 1)
    move = default._command("tenantfair_move", "default-100", "--from=default", "--to=east")
    with subprocess.Popen(move, cwd=ROOT, env=default.environment(), stdout=subprocess.DEVNULL) as mover:
        try:
            moved = "SELECT id FROM tenantfair_run WHERE tenant_id = 'default-100'"
            until(lambda: len(east.query(moved)) == 28, "the backlog has moved, while two runs go on")
            gate.open()
            assert mover.wait(60) == 0
        finally:
            mover.kill()
    until(lambda: completed(*stages) == len(ids), "every run completes")
    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0
    assert [set(stage.statuses()) for stage in stages] == [{"completed"}] * 3
    assert sorted(line["run"] for line in ledger.events("end")) == sorted(ids)
    most = ledger.most_at_once()
    assert (len(most), max(most.values())) == (300, 2)
    assert [most[tenant] for tenant in heavy] == [2, 2, 2]
    assert "[west] The database cannot take writes" in worker.said()
    assert "[east] The database cannot take writes" not in worker.said()


def test_short_threads_go_to_the_databases_in_turn_and_a_periodic_task_fires_once(stages):
    default = stages[0]
    entry = {"task": "tests.long.processes.tasks.quick", "every": 10**9, "tenants": f"{SETTINGS}.tenants"}
    default.tenantfair["PERIODIC"] = {"rarely": entry}
    gate = default.gate()
    (first,) = default.enqueue("hold", str(gate), tenant="default-1")
    start_on_all(default, "--concurrency=1")
    default.until_started(first)
    for stage, alias, tenants in zip(stages, ALIASES, (40, 1, 4), strict=True):
        fill(stage, alias, tenants, 40 // tenants)
    gate.open()
    until(lambda: completed(*stages) == 121, "every run completes")

    executions = default.ledger.executions()
    assert all(one.ended <= other.started for one, other in itertools.pairwise(executions))
    starts = Counter(each.tenant.partition("-")[0] for each in executions[:90])
    assert min(starts[alias] for alias in ALIASES) >= 20, starts

    start_on_all(default)
    make_due = """
        UPDATE tenantfair_periodictick
        SET schedules = (SELECT jsonb_object_agg(key, '2000-01-01T00:00Z') FROM jsonb_each(schedules))
        RETURNING name
    """
    for stage in stages:
        until(lambda stage=stage: stage.query(make_due), "a tick is made due")
    until(lambda: completed(*stages) >= 124, "the tick's runs complete")
    ticks = "SELECT tenant_id FROM tenantfair_run WHERE tenant_id LIKE '%periodic'"
    assert [stage.query(ticks) for stage in stages] == [[{"tenant_id": f"{a}-periodic"}] for a in ALIASES]


def test_a_server_that_hangs_while_its_tasks_have_all_threads(stages):
    default, east, west = stages
    default.tenantfair["HEARTBEAT_INTERVAL"] = 1
    gate, health = default.gate(), default.folder / "health"
    blocked = west.enqueue("query_after_gate", str(gate), "west", tenant="west-1", count=2)
    worker = start_on_all(default, "--concurrency=2", "--reserve=0", f"--health-file={health}")
    for run_id in blocked:
        west.until_started(run_id)

    with frozen(west):
        gate.open()
        fill(default, "default", 5, 2)
        fill(east, "east", 5, 2)
        until(lambda: completed(default, east) == 20, "the others are served")
        health.unlink()
        until(health.exists, "the worker is still healthy")

    west.until_all("completed")
    assert [west.run(run_id)["failures"] for run_id in blocked] == [0, 0]
    with frozen(west):
        fill(default, "default", 5, 2)
        until(lambda: completed(default) == 20, "the first is served")
        said = len(worker.said())
        until(lambda: "[west] A claim failed" in worker.said()[said:], "the worker knows of the outage")
        worker.signal(signal.SIGTERM)
        assert worker.exit_code() == 0


def test_a_worker_starts_while_one_server_hangs_and_one_is_read_only(stages):
    default, east, west = stages
    for stage, alias in zip(stages, ALIASES, strict=True):
        fill(stage, alias, 2, 2)
    read_only = f"ALTER DATABASE {east.database} SET default_transaction_read_only ="
    administer(east.server, f"{read_only} on")

    with frozen(west):
        batch = default.start_worker("--batch", "--processes=1", ready=False)
        default.until_all("completed")
        worker = default.start_worker()
        assert batch.exit_code() == 1
        assert "cannot use the database east, west; done on: default" in batch.said()
    administer(east.server, f"{read_only} off")

    until(lambda: completed(*stages) == 12, "both are served when they are back")
    assert worker.process.poll() is None


def test_ending_a_frozen_process_costs_the_runs_of_other_databases_no_attempt(stages):
    default, east, _ = stages
    default.tenantfair |= {"STOP_GRACE": 0.5, "LEASE_SECONDS": 600}
    gate = default.gate()
    (neighbour,) = east.enqueue("hold", str(gate), tenant="east-1")
    start_on_all(default)
    east.until_started(neighbour)

    (stuck,) = default.enqueue("limited_tasks.limited", "gil_asleep", tenant="default-1")

    east.until_started(neighbour, times=2)
    assert east.run(neighbour)["claim_attempts"] == 1
    until(lambda: default.run(stuck)["failures"] == 1, "the frozen task has failed")


def test_a_reserve_process_serves_every_database_and_ends_with_the_batch(stages):
    first, gate = stages[0], stages[0].gate()
    first.tenantfair |= {"RESERVE_PROCESS": True, "DEFAULT_MAX_ACTIVE_RUNS": 100}
    first.enqueue("hold", str(gate), tenant="default-flood", count=5)
    command = first.start_worker("--batch")
    until(lambda: len(first.ledger.events("start")) == 3, "the lender is full")

    for alias, stage in zip(ALIASES, stages, strict=True):
        (run_id,) = stage.enqueue("quick", tenant=f"{alias}-quiet")
        assert stage.until_started(run_id)[0]["pid"] != command.worker_pid
    gate.open()

    assert command.exit_code() == 0
    assert [stage.statuses() for stage in stages] == [{"completed": count} for count in (6, 1, 1)]
