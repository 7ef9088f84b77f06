"""Moving a tenant under real workers and load, with the command killed between the two databases' commits."""

import json
import subprocess
from contextlib import ExitStack, contextmanager

from tests.long.processes.stage import ROOT, until
from tests.long.processes.test_certify import ALL_TRIGGERS, triggers

SETTINGS = "tests.long.processes.two_databases"
MOVE = ("tenantfair_move", "acme", "--from=default", "--to=east")
WAITING = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'"
# Stops a mover after the target's commit, for as long as the test holds the lock.
TRAP = """
    CREATE FUNCTION trap() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
    AS $$ BEGIN PERFORM pg_advisory_xact_lock(44); RETURN NULL; END $$;
    CREATE TRIGGER trap BEFORE DELETE ON tenantfair_run EXECUTE FUNCTION trap()
"""


@contextmanager
def started(stage, *arguments):
    with subprocess.Popen(
        stage._command(*arguments), cwd=ROOT, env=stage.environment(), stdout=subprocess.PIPE, text=True
    ) as command:
        try:
            yield command
        finally:
            command.kill()


def test_killed_move_under_load(make_stage, monkeypatch):
    east = make_stage()
    stage = make_stage(
        DATABASES=["default", "east"], DATABASE_FOR_TENANT=f"{SETTINGS}.database_for", LEASE_SECONDS=60
    )
    stage.settings = SETTINGS
    monkeypatch.setenv("PROCESS_EAST", east.database)
    stage.query(TRAP)
    workers = [stage.start_worker(f"--database={alias}", ready=False) for alias in ("default", "east")]
    for worker in workers:
        worker.until_said(" started on ")
    with ExitStack() as stack:
        certify = ("tenantfair_certify", "--seconds=200", "--format=json")
        recorders = [
            stack.enter_context(started(stage, *certify, f"--database={alias}"))
            for alias in ("default", "east")
        ]
        until(lambda: triggers(stage) == triggers(east) == ALL_TRIGGERS, "both record")
        gate = stage.gate()
        ids = stage.enqueue("hold", str(gate), count=2)
        for run_id in ids:
            stage.until_started(run_id)
        ids += stage.enqueue("quick", count=250)

        with stage.connect() as holder:
            holder.execute("SELECT pg_advisory_lock(44)")
            with started(stage, *MOVE):
                until(lambda: stage.query(WAITING), "a mover has committed a shipment on the target only")
            assert (stage.statuses(), east.statuses()) == ({"running": 252}, {"running": 200})

        # The workers finish the killed command's shipment, but the target stays held.
        until(lambda: east.statuses() == {"running": 250}, "the backlog is forwarded")
        assert len(stage.ledger.events("start")) == 2
        with started(stage, *MOVE) as resumed:

            def load():
                ids.extend(east.enqueue("quick") + stage.enqueue("quick"))
                ids.extend(east.enqueue("quick", tenant="e") + stage.enqueue("quick", tenant="d"))
                return resumed.poll() is not None

            load()
            gate.open()
            until(load, "the move ends")
        assert resumed.returncode == 0
        ids += stage.enqueue("quick", count=5)

        def completed():
            return sum(each.statuses().get("completed", 0) for each in (stage, east))

        until(lambda: completed() == len(ids), "all runs are completed")
        for recorder in recorders:
            recorder.terminate()
            certificate = json.loads(recorder.communicate(timeout=60)[0])
            assert certificate["calls"] > 0
            assert not certificate["violations"], certificate["violations"]

    assert sorted(line["run"] for line in stage.ledger.events("start")) == sorted(ids)
    assert stage.ledger.most_at_once()["acme"] == 2
    assert len(stage.query("SELECT id FROM tenantfair_run WHERE tenant_id = 'acme'")) == 2
    assert not any("failed" in worker.said() for worker in workers)
