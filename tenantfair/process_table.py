"""Finds and kills processes by Linux's table of them. Without /proc the table is empty.

The watchdog uses this too, so it must not import Django.
"""

from __future__ import annotations

import os
import signal
import time
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from typing import Final, NamedTuple

# The environment variable by which a descendant is recognised after its parent has ended.
MARK: Final = "TENANTFAIR_STARTED_BY"
# The marks of this interpreter begin with it. A successor may have the same process id.
MARK_PREFIX: Final = os.urandom(4).hex()
# In a PID namespace that has not mounted its own /proc, the numbers there are those of other processes.
EXISTS: Final = os.path.exists("/proc/self/stat") and os.readlink("/proc/self") == str(os.getpid())
# PF_KTHREAD, among the flags of a process.
_KERNEL_THREAD: Final = 0x00200000
# On a busy machine, a process may wait long for the processor while its program is loaded.
_LOADING_SECONDS: Final = 1.0
# A killed process ends at once, unless it waits for a device or returns much memory.
_DYING_SECONDS: Final = 1.0
_DYING_STEP_SECONDS: Final = 0.002


class Process(NamedTuple):
    """A process that has not ended. `started` tells it from a later one with the same id."""

    pid: int
    started: int
    parent: int
    # 0 if the session began outside this PID namespace.
    session: int


def new_mark() -> str:
    """Return the mark for one process and its descendants."""
    return MARK_PREFIX + os.urandom(8).hex()


def pids() -> set[int]:
    """Return the ids of all processes."""
    return {int(name) for name in os.listdir("/proc") if name.isdigit()} if EXISTS else set()


def read(pid: int) -> Process | None:
    """Return the process `pid`, or None if it has ended."""
    if not (fields := _status(pid)):
        return None
    return Process(pid, started=int(fields[19]), parent=int(fields[1]), session=int(fields[3]))


class Table:
    """The processes at this moment, without those in `older`. With `session`, only that session's."""

    def __init__(self, older: Collection[int], session: int | None) -> None:
        self._processes = {
            pid: process
            for pid in pids().difference(older)
            if (process := read(pid)) and session in (None, process.session)
        }
        self._by_parent: defaultdict[int, list[Process]] = defaultdict(list)
        self._by_mark: defaultdict[str, list[Process]] = defaultdict(list)
        for process in sorted(self._processes.values(), key=lambda each: (each.started, each.pid)):
            self._by_parent[process.parent].append(process)
            mark = (b"\0" + _environment(process.pid)).partition(b"\0%s=" % MARK.encode())[2]
            self._by_mark[os.fsdecode(mark.partition(b"\0")[0])].append(process)

    def marks(self, prefix: str) -> list[str]:
        """Return the marks that begin with `prefix`."""
        return [mark for mark in self._by_mark if mark.startswith(prefix)]

    def family(self, root: Process | None, mark: str) -> list[Process]:
        """Return `root`, the processes that carry `mark`, and all their descendants, parents first."""
        now = None if root is None else self._processes.get(root.pid)
        found = [now] if root and now and now.started == root.started else []
        found += self._by_mark[mark]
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
    give_up_at = time.monotonic() + _DYING_SECONDS
    while time.monotonic() < give_up_at:
        left = []
        for leader in leaders:
            with suppress(OSError):  # none of its processes is left
                os.killpg(leader, signal.SIGKILL)
                left.append(leader)
        if EXISTS:
            # Unlike the signal, this does not count processes that only wait to be reaped.
            found = (pid for pid in pids() if any(int(each) in leaders for each in _status(pid)[2:4]))
            left = list(filter(_signal, found))
        if not left:
            return
        time.sleep(_DYING_STEP_SECONDS)


def _signal(pid: int) -> bool:
    """Kill a process. Return False if it belongs to another user."""
    try:
        os.kill(pid, signal.SIGKILL)
    except OSError as error:
        return isinstance(error, ProcessLookupError)
    return True


def _environment(pid: int) -> bytes:
    """Return the environment of a process. It reads as empty while a program is loaded."""
    give_up_at = time.monotonic() + _LOADING_SECONDS
    while time.monotonic() < give_up_at:
        before = _code_address(pid)
        environment = _file(pid, "environ")
        if environment != b"" or (before != 0 and before == _code_address(pid)):
            return environment or b""
        time.sleep(0.001)
    return b""


def _code_address(pid: int) -> int | None:
    """Return where the program of a process begins: 0 while it is loaded, and None if it has none."""
    fields = _status(pid)
    return int(fields[23]) if fields and not int(fields[6]) & _KERNEL_THREAD else None


def _status(pid: int) -> list[bytes]:
    """Return the fields of a process from its state on, or none if it has ended."""
    # The name, in parentheses, may hold anything.
    fields = (_file(pid, "stat") or b"").rpartition(b")")[2].split()
    return fields if fields and fields[0] not in (b"Z", b"X") else []


def _file(pid: int, name: str) -> bytes | None:
    if EXISTS:
        with suppress(OSError), open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
            return file.read()
    return None
