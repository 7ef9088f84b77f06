"""Finds, examines and kills processes.

The watchdog uses this too, so it must not import Django.
"""

from __future__ import annotations

import os
import signal
import time
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final

import psutil
from psutil import Process

# The environment variable by which a descendant is recognised after its parent has ended.
MARK: Final = "TENANTFAIR_STARTED_BY"
# The marks of this interpreter begin with it. A successor may have the same process id.
MARK_PREFIX: Final = os.urandom(4).hex()
# On a busy machine, a process may wait long for the processor while its program is loaded.
_LOADING_SECONDS: Final = 1.0
# A killed process ends at once, unless it waits for a device or returns much memory.
_DYING_SECONDS: Final = 1.0
_DYING_STEP_SECONDS: Final = 0.002
# psutil lets some errors of the system through, as when tasks have used up the file descriptors.
_UNREADABLE: Final = (psutil.Error, OSError)


def new_mark() -> str:
    """Return the mark for one process and its descendants."""
    return MARK_PREFIX + os.urandom(8).hex()


def read(pid: int) -> Process | None:
    """Return the process `pid`, or None if it has ended. It never equals a later one with the same id."""
    with suppress(*_UNREADABLE):
        if _status(pid) not in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD):
            return Process(pid)
    return None


def cpu_time(pid: int) -> float | None:
    """Return the seconds of CPU time that a process has used, or None if it has ended."""
    with suppress(*_UNREADABLE):
        return sum(Process(pid).cpu_times()[:2])
    return None


def is_stopped(pid: int) -> bool:
    """Return whether a signal or a debugger has stopped a process."""
    return _status(pid) in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)


def wants_cpu(pid: int) -> bool:
    """Return whether a process's main thread runs, or waits for the CPU."""
    # On macOS, psutil reports every live process as running.
    return not psutil.MACOS and _status(pid) == psutil.STATUS_RUNNING


def any_thread_wants_cpu(pid: int) -> bool:
    """Return whether any thread of a process runs, or waits for the CPU."""
    with suppress(*_UNREADABLE):
        return any(wants_cpu(thread.id) for thread in Process(pid).threads())
    return False


class Table:
    """The processes at this moment, without those in `older`. With `session`, only that session's."""

    def __init__(self, older: Collection[int], session: int | None) -> None:
        pids = (pid for pid, _, its in _memberships() if pid not in older and session in (None, its))
        self._processes = list(filter(None, map(read, pids)))
        self._by_parent: defaultdict[int, list[Process]] = defaultdict(list)
        self._by_mark: defaultdict[str, list[Process]] = defaultdict(list)
        for process in self._processes:
            with suppress(*_UNREADABLE):  # it has ended, or belongs to another user
                self._by_parent[process.ppid()].append(process)
                self._by_mark[_mark(process)].append(process)

    def marks(self, prefix: str) -> list[str]:
        return [mark for mark in self._by_mark if mark.startswith(prefix)]

    def family(self, root: Process | None, mark: str) -> list[Process]:
        """Return `root`, the processes that carry `mark`, and all their descendants, parents first."""
        found = [process for process in self._processes if process == root] + self._by_mark[mark]
        children = {child for process in found for child in self._by_parent[process.pid]}
        found = [process for process in found if process not in children]
        family: dict[int, Process] = {}
        for process in found:
            if process.pid not in family:
                family[process.pid] = process
                found += self._by_parent[process.pid]
        return list(family.values())


def kill(roots: Collection[tuple[Process | None, str]], older: Collection[int], session: int | None) -> None:
    """Kill the family of each root and mark, and wait until they have ended."""
    give_up_at = time.monotonic() + _DYING_SECONDS
    while roots and time.monotonic() < give_up_at:
        # Read again in each round, because a process may have started another just before it was killed.
        table = Table(older, session)
        # Parents first, or a shell would go on to its next command.
        found = {process: mark for root, mark in roots for process in table.family(root, mark)}
        roots = [(process, mark) for process, mark in found.items() if _signal(process.pid)]
        time.sleep(_DYING_STEP_SECONDS if roots else 0)


def kill_marked(prefix: str, session: int) -> None:
    """Kill what the tasks of a dead or frozen worker have left in its session."""
    kill([(None, mark) for mark in Table((), session).marks(prefix)], (), session)


def kill_led_by(leaders: Collection[int]) -> None:
    """Kill the process groups and sessions of `leaders`, and wait until they have ended."""
    for leader in leaders:
        with suppress(OSError):  # none of its processes is left
            os.killpg(leader, signal.SIGKILL)
    give_up_at = time.monotonic() + _DYING_SECONDS
    while time.monotonic() < give_up_at:
        found = (pid for pid, group, session in _memberships() if group in leaders or session in leaders)
        if not [pid for pid in found if read(pid) and _signal(pid)]:
            return
        time.sleep(_DYING_STEP_SECONDS)


def _signal(pid: int) -> bool:
    """Kill a process. Return False if it belongs to another user."""
    try:
        os.kill(pid, signal.SIGKILL)
    except OSError as error:
        return isinstance(error, ProcessLookupError)
    return True


def _memberships() -> Iterator[tuple[int, int, int]]:
    """Yield the id of each process, with those of its group and its session."""
    # To the system, 0 means this process. macOS lists its kernel under that id.
    for pid in filter(None, psutil.pids()):
        with suppress(OSError):  # it has ended
            yield pid, os.getpgid(pid), os.getsid(pid)


def _mark(process: Process) -> str:
    """Return the mark of a process. Its environment and arguments read as empty while a program is loaded."""
    give_up_at = time.monotonic() + _LOADING_SECONDS
    # A thread of the kernel has no memory, and never gets a program.
    while process.memory_info().vms and time.monotonic() < give_up_at:
        arguments, environment = process.cmdline(), process.environ()
        if environment or (arguments and arguments == process.cmdline()):
            return environment.get(MARK, "")
        time.sleep(0.001)
    return ""


def _status(pid: int) -> str:
    try:
        return Process(pid).status()
    except _UNREADABLE:
        return psutil.STATUS_DEAD
