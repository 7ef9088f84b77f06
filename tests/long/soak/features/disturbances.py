"""Workers are killed, stopped and terminated, and servers restart."""

import signal
import time

from tests.long.processes.stage import is_running, until
from tests.long.soak import record
from tests.long.soak.fleet import children, family, send
from tests.long.soak.history import DRAIN_SECONDS
from tests.long.soak.tenants import ALIASES

LEASE_SECONDS = 6
SETTINGS = {"LEASE_SECONDS": LEASE_SECONDS, "DRAIN_TIMEOUT": DRAIN_SECONDS}
# Shorter than a lease, and longer.
ABSENCES = (0.5, 2, LEASE_SECONDS + 1)
# A supervisor notices the death of a child a moment later.
_NOTICE_SECONDS = 1


def kill(soak, worker, rng):
    """Kill the command's own process. Those that it has started have to notice."""
    pids = family(worker.pid)
    soak.fleet.orphans += pids
    worker.process.kill()
    worker.exit_code()
    if worker.pid != worker.process.pid:
        # That was `unshare`. Its namespace ends a moment later, and a worker can claim until then.
        until(lambda: not any(map(is_running, pids)), "the namespace ends")


def kill_child(soak, worker, rng):
    chance = rng.random()
    pids = until(lambda: children(worker.pid), "the supervisor has a child")
    send([pids[int(chance * len(pids))]], signal.SIGKILL)


def stop(soak, worker, rng):
    """Stop all the command's processes, as when its machine is suspended."""
    pids = family(worker.pid)
    try:
        send(pids, signal.SIGSTOP)
        time.sleep(rng.choice(ABSENCES))
    finally:
        send(pids, signal.SIGCONT)


def terminate(soak, worker, rng):
    worker.signal(signal.SIGTERM)
    worker.exit_code()


def disturb(soak, rng, name, ways):
    for way in soak.rounds(rng, ways, pause=1):
        soak.fleet.serving(name)
        time.sleep(rng.uniform(1, 4))  # so that it has work
        worker = soak.fleet.serving(name)
        with record.during("disturbance", kind=way.__name__, target=name, pid=worker.pid):
            way(soak, worker, rng)


def act_on_the_lone_worker(soak, rng):
    disturb(soak, rng, "lone", [kill, kill_child, stop, terminate])


def act_on_the_supervised_worker(soak, rng):
    disturb(soak, rng, "supervised", [kill, kill_child, stop, terminate])


def act_on_the_servers(soak, rng):
    for alias in soak.rounds(rng, ALIASES, pause=8):
        with soak.outage, record.during("disturbance", kind="restart", target=alias, pid=None):
            soak.servers[alias].halt(rng.choice(["fast", "immediate"]))
            time.sleep(rng.choice(ABSENCES))
            soak.servers[alias].start()


def _has_lost_a_child_in_its_drain(history, end):
    """Return whether a task has crashed its process while the supervisor of that was stopping."""
    crashes = history.lines("disturbance", kind="crash", target=end.target)
    return any(
        stop.began - _NOTICE_SECONDS < crash.at < end.at
        for stop in history.lines("disturbance", kind="terminate", pid=end.pid)
        for crash in crashes
    )


def rule_a_worker_ends_only_when_told(history):
    for end in history.lines("exit"):
        terminated = [0, 75]
        if _has_lost_a_child_in_its_drain(history, end):
            terminated.append(1)
        codes = {"kill": [-signal.SIGKILL], "terminate": terminated}
        if not any(
            end.code in codes.get(line.kind, []) for line in history.lines("disturbance", pid=end.pid)
        ):
            yield f"the {end.target} worker ended with {end.code}; see {end.log}"
