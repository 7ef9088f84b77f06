"""A worker process notices what its database does, says so, and goes on as soon as it can."""

import asyncio
import signal

from example_project.devserver.postgres import PrivateServer
from tests.long.faults import proxy as proxies
from tests.long.processes.stage import Stage, until


def results(stage):
    """Return the status, the failures and the counted starts of the runs."""
    return {
        (run["status"], run["failures"], sum("(interrupted)" not in each for each in run["worker_ids"]))
        for run in stage.query("SELECT * FROM tenantfair_run")
    }


def test_a_locked_table_is_logged_and_stops_the_health_file(stage, tmp_path):
    health = tmp_path / "health"
    worker = stage.start_worker("--health-file", str(health))
    until(health.exists, "the worker is healthy")
    with stage.connect() as holder, holder.transaction():
        # An idle claim reads no run.
        holder.execute("LOCK TABLE tenantfair_nudge, tenantfair_run")
        # The third comes after the worker's next report to its supervisor.
        until(lambda: worker.said().count("lock timeout") >= 3, "the worker says why it waits")
        health.unlink()
        until(lambda: worker.said().count("lock timeout") >= 5, "the worker goes on trying")
        assert not health.exists()
    stage.enqueue("quick")

    stage.until_all("completed")
    until(health.exists, "the worker is healthy again")


def test_a_read_only_server_and_a_restart_cost_no_attempt(tmp_path):
    health = tmp_path / "health"
    with PrivateServer() as server:
        stage = Stage(server, "postgres", tmp_path, DEFAULT_MAX_ACTIVE_RUNS=4, LEASE_SECONDS=60)
        assert stage.manage("migrate", "--verbosity=0").returncode == 0

        def read_only(value):
            stage.query(f"ALTER SYSTEM SET default_transaction_read_only = {value}")
            stage.query("SELECT pg_reload_conf()")

        try:
            gate = stage.gate()
            running = stage.enqueue("write", str(gate), count=10)[0]
            stage.query("UPDATE tenantfair_run SET retry_limit = 0")
            worker = stage.start_worker("--health-file", str(health), "--concurrency=5")
            stage.until_started(running)
            read_only("on")
            worker.until_said("cannot take writes")
            gate.open()
            worker.until_said("the attempt does not count")
            # The eighth comes after the worker's next report to its supervisor, which touches the file.
            until(lambda: worker.said().count("A claim failed") >= 8, "the worker has reported the outage")
            health.unlink(missing_ok=True)
            tries = worker.said().count("A claim failed")
            until(lambda: worker.said().count("A claim failed") > tries + 3, "the worker goes on trying")
            assert not health.exists()
            read_only("off")
            stage.until_all("completed")
            until(health.exists, "the worker is healthy again")

            gate = stage.gate()
            stage.until_started(stage.enqueue("write", str(gate))[0])
            server.restart()
            gate.open()
            stage.until_all("completed")
            assert results(stage) == {("completed", 0, 1)}
        finally:
            stage.close()


def test_every_connection_that_a_proxy_stops_forwarding_is_replaced(stage, monkeypatch):
    pairs, shared, deaf, fatal, pass_on = set(), set(), set(), [], proxies._Pair._pass_on

    async def pass_on_unless_deaf(pair, chunk):
        pairs.add(pair)
        if b"has_absorbed" in chunk:
            shared.add(pair)
        if fatal and fatal[0] in chunk:
            fatal.clear()
            deaf.add(pair)
        if pair in deaf:
            await asyncio.Event().wait()
        await pass_on(pair, chunk)

    monkeypatch.setattr(proxies._Pair, "_pass_on", pass_on_unless_deaf)
    with proxies.Proxy(next(stage.server.socket_dir.glob(".s.PGSQL.*[0-9]"))) as proxy:
        environment = stage.environment() | {"DATABASE_URL": proxy.url(stage.database)}
        monkeypatch.setattr(stage, "environment", lambda: environment)
        worker = stage.start_worker("--worker-id=deaf")
        gate = stage.gate()
        stage.until_started(stage.enqueue("hold", str(gate))[0])
        own = (
            "SELECT query FROM pg_stat_activity WHERE application_name = 'deaf' AND query NOT LIKE '%trial%'"
            " AND datname = current_database()"
        )
        until(lambda: len(stage.query(own)) == 4, "the worker has its four connections")
        shared.clear()
        until(lambda: shared, "maintenance has used the shared connection")

        deaf |= pairs - shared
        for name in ("listener", "heartbeat", "dispatcher"):
            worker.until_said(f"The connection of the {name} has not answered")
        # Whoever uses the shared connection next meets its silence, so it falls silent at chosen replies.
        fatal.append(b"has_absorbed")
        until(lambda: not fatal, "maintenance has looked for work")
        worker.until_said("The connection of the maintenance thread has not answered")
        fatal.append(b"is_accepted")
        gate.open()
        worker.until_said("The connection of the completer has not answered")

        stage.until_all("completed")
        assert results(stage) == {("completed", 0, 1)}
        worker.signal(signal.SIGTERM)
        assert worker.exit_code() == 0


def test_a_primary_that_comes_back_as_a_standby_costs_no_attempt_and_is_used_once_promoted(tmp_path):
    with PrivateServer() as server:
        stage = Stage(server, "postgres", tmp_path, LEASE_SECONDS=60)
        assert stage.manage("migrate", "--verbosity=0").returncode == 0
        try:
            gate = stage.gate()
            running = stage.enqueue("write", str(gate), count=4)[0]
            stage.query("UPDATE tenantfair_run SET retry_limit = 0")
            first = stage.start_worker()
            stage.until_started(running)
            server.halt()
            (server.data_dir / "standby.signal").touch()
            server.start()
            gate.open()
            second = stage.start_worker(ready=False)
            for worker in (first, second):
                worker.until_said("read-only")
            first.until_said("the attempt does not count")

            stage.query("SELECT pg_promote()")

            stage.until_all("completed")
            assert results(stage) == {("completed", 0, 1)}
            assert [worker.process.poll() for worker in (first, second)] == [None, None]
            reported = "SELECT 1 FROM tenantfair_workerstatus WHERE seen_at > pg_postmaster_start_time()"
            until(lambda: len(stage.query(reported)) == 2, "both report to the new primary")
        finally:
            stage.close()
