"""Workers on three hosts, one of which is cut off from the database for longer than its lease."""

from __future__ import annotations

import signal
from contextlib import closing

import psycopg
import pytest

from example_project.devserver.postgres import PrivateServer
from tests.long.cluster.network import SUBNET, private_network
from tests.long.processes.stage import Stage, until

THREADS = CAP = 2


class RemoteStage(Stage):
    """Its workers reach the server over the network. The test itself uses the Unix socket."""

    def environment(self):
        return super().environment() | {"DATABASE_URL": self.server.tcp_url(self.database)}


@pytest.fixture
def network():
    with private_network(hosts=3) as network:
        yield network


@pytest.fixture
def stage(network, tmp_path):
    with PrivateServer(tcp=True, address=network.server.address, launcher=network.server.launcher) as server:
        with (server.data_dir / "pg_hba.conf").open("a") as rules:
            rules.write(f"host all all {SUBNET} trust\n")
        with psycopg.connect(server.dsn, autocommit=True) as connection:
            connection.execute("SELECT pg_reload_conf()")
            connection.execute("CREATE DATABASE domain")
        done = Stage(server, "domain", tmp_path).manage("migrate", "tenantfair", "--verbosity=0")
        assert done.returncode == 0, done.stderr
        settings = {"LEASE_SECONDS": 6, "CONCURRENCY": THREADS, "DEFAULT_MAX_ACTIVE_RUNS": CAP, "RESERVE": 0}
        with closing(RemoteStage(server, "domain", tmp_path, **settings)) as stage:
            yield stage


def test_a_host_that_is_cut_off_loses_its_runs_has_its_results_refused_and_serves_again(network, stage):
    host, *other_hosts = network.hosts
    late, early, last, final = (stage.gate() for _ in range(4))
    isolated = stage.start_worker(launcher=host.launcher)
    # When the host comes back, the new holder has finished one of these runs and still runs the other.
    (finished,) = stage.enqueue("hold_by_process", isolated.worker_pid, str(late), str(early))
    (running,) = stage.enqueue("hold_by_process", isolated.worker_pid, str(late), str(last))
    for run_id in (finished, running):
        stage.until_started(run_id)
    stage.enqueue("quick", count=5)
    others = [stage.start_worker(launcher=other.launcher) for other in other_hosts]
    clients = stage.query(
        "SELECT host(client_addr) AS address FROM pg_stat_activity WHERE datname = current_database()"
    )
    assert {client["address"] for client in clients} - {None} == {each.address for each in network.hosts}

    with stage.watched():
        network.cut_off(host)
        holders = {run_id: stage.until_started(run_id, times=2)[1]["pid"] for run_id in (finished, running)}
        assert set(holders.values()) <= {worker.worker_pid for worker in others}
        early.open()
        until(lambda: stage.statuses() == {"completed": 6, "running": 1}, "the other hosts do the work")
        token = stage.run(running)["claim_token"]

        late.open()
        until(lambda: len(ends_in(stage, isolated)) == 2, "the isolated tasks end")
        # The worker believes that it holds both runs, so it offers both results.
        assert [line["owner"] for line in ends_in(stage, isolated)] == [True, True]
        isolated.until_said("were not stored, trying again")
        assert "no longer this worker's" not in isolated.said()

        network.connect(host)
        for run_id in (finished, running):
            # Logged only when the database has answered an outcome with a refusal.
            isolated.until_said(f"Run {run_id} is no longer this worker's; its result was dropped")
        found = stage.run(running)
        assert (found["status"], found["claim_token"], found["result"]) == ("running", token, None)
        last.open()
        stage.until_all("completed")
        assert {run_id: stage.run(run_id)["result"] for run_id in holders} == holders

        # As many runs as there are threads, so that every host has to take some.
        held = [stage.enqueue("hold", str(final), tenant=f"t{n}")[0] for n in range(3 * THREADS)]
        for run_id in held:
            stage.until_started(run_id)
        final.open()
        stage.until_all("completed")

    assert {stage.run(run_id)["result"] for run_id in held} == {worker.worker_pid for worker in stage.workers}
    for worker in stage.workers:
        worker.signal(signal.SIGTERM)
    assert [worker.exit_code() for worker in stage.workers] == [0, 0, 0]


def ends_in(stage, worker):
    return [line for line in stage.ledger.events("end") if line["pid"] == worker.worker_pid]
