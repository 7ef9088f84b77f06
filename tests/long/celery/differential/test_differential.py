"""Celery's prefork worker on Redis is the specification. One test has all scenarios, to share its workers."""

import json
import signal
import subprocess
import sys
from contextlib import closing

from tests.long.processes.stage import ROOT, Stage, WorkerProcess
from tests.support.redis_server import private_redis

# The scenarios that differ on purpose, each with the guide's words for it.
DELIBERATE = {
    "rollback": "`.delay()` is part of your transaction.",
    "get in a task": "A task may call `get()`.",
    "main thread": "Tasks run in threads",
}


class Side(Stage):
    settings = f"{__package__}.settings"

    def __init__(self, stage, name, broker):
        (stage.folder / name).mkdir()
        super().__init__(stage.server, stage.database, stage.folder / name, LEASE_SECONDS=30)
        self.broker, self.events = broker, self.folder / "events"

    def environment(self):
        own = {"BROKER": self.broker, "EVENTS": str(self.events), "DJANGO_SETTINGS_MODULE": self.settings}
        return {name: value for name, value in super().environment().items() if "CELERY" not in name} | own

    def start_celery(self):
        command = [sys.executable, "-m", "celery", f"--app={__package__}.project", "worker", "-c2"]
        with (log := self.folder / "log").open("wb") as said:
            process = subprocess.Popen(command, cwd=ROOT, env=self.environment(), stdout=said, stderr=said)
        self.workers.append(WorkerProcess(process, log))
        return self.workers[-1]

    def observe(self, worker):
        """Return for each scenario its state, its result, and its hooks, signals and log records in order."""
        try:
            worker.until_said("serving ['celery']")
            done = self.manage("shell", "--command", f"from {__package__}.scenarios import play; play()")
        finally:
            worker.signal(signal.SIGTERM)
            code = worker.exit_code()
        assert (done.returncode, code) == (0, 0), done.stderr + worker.said()
        assert worker.said().count("talk[log and print]: logged") == 1
        seen = json.loads(done.stdout.splitlines()[-1]) | {"rollback": []}
        for name, *event in map(json.loads, self.events.read_text().splitlines()):
            if name in seen:
                seen[name].append(event)
        return seen


def test_only_the_deliberate_differences_remain(make_stage):
    stage = make_stage()
    with private_redis() as port, closing(Side(stage, "redis", f"redis://127.0.0.1:{port}")) as side:
        expected = side.observe(side.start_celery())
    with closing(Side(stage, "threads", "tenantfair://")) as side:
        seen = side.observe(side.start_worker())

    different = {name: (expected[name], seen[name]) for name in expected if expected[name] != seen[name]}
    assert different.keys() == DELIBERATE.keys(), "\n".join(map(str, different.items()))


def test_the_guide_lists_the_deliberate_differences():
    guide = (ROOT / "docs/celery.md").read_text()

    assert [words for words in DELIBERATE.values() if f"- **{words}" not in guide] == []
