"""The soak's worker commands, each kept running as a process manager would."""

import os
import signal
import threading
from contextlib import suppress

from tests.long.processes.stage import children, is_running, until
from tests.long.soak import record

# Bounds the waits, so that a soak that hangs ends with a verdict.
PATIENCE_SECONDS = 120
COMMANDS = {"lone": ["--concurrency=6"], "supervised": ["--processes=2", "--concurrency=3", "--event-loop"]}


def family(pid):
    """Return a process and all its descendants, parents first."""
    return [pid, *(member for child in children(pid) for member in family(child))]


def send(pids, number):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


class Fleet:
    def __init__(self, stage):
        self._stage = stage
        self._lock = threading.Lock()
        self._workers = {}
        # The processes of killed workers, which have to end by themselves.
        self.orphans = []

    def keep(self):
        """Start each command that is not running, and write down how its last process ended."""
        with self._lock:
            for name, options in COMMANDS.items():
                if (worker := self._workers.get(name)) and worker.process.poll() is None:
                    continue
                if worker:
                    self._note_exit(name, worker)
                launcher = ["env", f"{record.WORKER}={name}", f"{record.COMMAND}={len(self._stage.workers)}"]
                self._workers[name] = self._stage.start_worker(*options, ready=False, launcher=launcher)

    def serving(self, name):
        """Return the command's process, once it has started on a database."""

        def started():
            worker = self._workers[name]
            return worker.process.poll() is None and " started on " in worker.said() and worker

        return until(started, f"the {name} worker serves", PATIENCE_SECONDS)

    def stop(self):
        """End the commands in order, and wait until no process of theirs is left."""
        self.keep()
        for name in COMMANDS:
            worker = self.serving(name)
            self.orphans += family(worker.pid)
            with record.during("disturbance", kind="terminate", target=name, pid=worker.pid):
                worker.signal(signal.SIGTERM)
        for name, worker in self._workers.items():
            worker.exit_code()
            self._note_exit(name, worker)
        until(lambda: not self.forget_ended(), "no process outlives its worker")

    def forget_ended(self):
        """Forget the orphans that have ended, whose ids may be used again, and return the others."""
        for pid in [pid for pid in self.orphans if not is_running(pid)]:
            self.orphans.remove(pid)
        return self.orphans

    def close(self):
        alive = [worker.pid for worker in self._workers.values() if worker.process.poll() is None]
        send([*self.forget_ended(), *(member for pid in alive for member in family(pid))], signal.SIGKILL)
        self._stage.close()

    def _note_exit(self, name, worker):
        record.write(
            "exit",
            target=name,
            pid=worker.pid,
            code=worker.process.returncode,
            log=worker.log.name,
        )
