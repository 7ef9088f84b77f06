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
    "worker_init": "Task processes are forked before the worker is set up",
    "task_revoked": "`task_revoked` is sent where the task ends",
}
# The signals whose processes are compared, and those of them that the command sends once.
ONCE = ["worker_ready", "worker_shutting_down", "worker_shutdown"]
OF_CHILDREN = [
    *(f"worker_process_{name}" for name in ("init", "shutdown")),
    *(f"task_{name}" for name in ("prerun", "success", "failure", "retry", "postrun")),
]
SIGNALS = [*ONCE, *OF_CHILDREN, "worker_init", "task_received", "task_revoked"]
OF_MAIN_THREAD = ["main thread", "signal handler", "event loop", "event loop again", "client of one thread"]
WITH_THREADS = dict.fromkeys([*OF_MAIN_THREAD, *OF_CHILDREN, "pool"], "With `--pool threads`")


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
        seen = json.loads(done.stdout.splitlines()[-1]) | {name: [] for name in ("rollback", *SIGNALS)}
        for name, *event in map(json.loads, self.events.read_text().splitlines()):
            if name in seen:
                seen[name].append(event)
        main = seen["worker_ready"][0]
        for name in SIGNALS:
            places = ["worker" if pid == main else "child" for pid in seen[name]]
            seen[name] = places if name in ONCE else set(places)
        return seen


def test_only_the_deliberate_differences_remain(make_stage):
    with private_redis() as port, closing(Side(make_stage(), "redis", f"redis://127.0.0.1:{port}")) as side:
        expected = side.observe(side.start_celery())
    for pool, deliberate in (
        ("processes", DELIBERATE.keys()),
        ("threads", (DELIBERATE | WITH_THREADS).keys() - {"task_revoked"}),
    ):
        with closing(Side(make_stage(), pool, "tenantfair://")) as side:
            seen = side.observe(side.start_worker(f"--pool={pool}", "--concurrency=2", "--preload"))

        different = {name: (expected[name], seen[name]) for name in expected if expected[name] != seen[name]}
        assert different.keys() == deliberate, "\n".join(map(str, [pool, *different.items()]))


def test_the_guide_lists_the_deliberate_differences():
    guide = (ROOT / "docs/celery.md").read_text() + (ROOT / "docs/reference/celery.md").read_text()

    assert [words for words in (DELIBERATE | WITH_THREADS).values() if f"- **{words}" not in guide] == []
