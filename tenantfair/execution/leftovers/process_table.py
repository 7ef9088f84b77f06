"""Reads Linux's table of processes. Without /proc the table is empty."""

from __future__ import annotations

import os
import time
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from typing import Final, NamedTuple

# The environment variable by which a descendant is recognised after its parent has ended.
MARK: Final = "TENANTFAIR_STARTED_BY"
# In a PID namespace that has not mounted its own /proc, the numbers there are those of other processes.
EXISTS: Final = os.path.exists("/proc/self/stat") and os.readlink("/proc/self") == str(os.getpid())
_LOADING_MILLISECONDS: Final = 20


class Process(NamedTuple):
    """A process that has not ended. `started` tells it from a later one with the same id."""

    pid: int
    started: int
    parent: int
    session: int


def pids() -> set[int]:
    """Return the ids of all processes."""
    return {int(name) for name in os.listdir("/proc") if name.isdigit()} if EXISTS else set()


def read(pid: int) -> Process | None:
    """Return the process `pid`, or None if it has ended."""
    # The name, in parentheses, may hold anything.
    fields = (_file(pid, "stat") or b"").rpartition(b")")[2].split()
    if not fields or fields[0] in (b"Z", b"X"):
        return None
    return Process(pid, started=int(fields[19]), parent=int(fields[1]), session=int(fields[3]))


class Table:
    """The processes at this moment, without those in `older`. A detached one is in another session."""

    def __init__(self, older: Collection[int], *, detached_too: bool) -> None:
        session = os.getsid(0)
        self._processes = {
            pid: process
            for pid in pids().difference(older)
            if (process := read(pid)) and (detached_too or process.session == session)
        }
        self._by_parent: defaultdict[int, list[Process]] = defaultdict(list)
        self._by_mark: defaultdict[bytes, list[Process]] = defaultdict(list)
        for process in sorted(self._processes.values(), key=lambda each: (each.started, each.pid)):
            self._by_parent[process.parent].append(process)
            mark = (b"\0" + _environment(process)).partition(b"\0%s=" % MARK.encode())[2]
            self._by_mark[mark.partition(b"\0")[0]].append(process)

    def family(self, root: Process | None, mark: str) -> list[Process]:
        """Return `root`, the processes that carry `mark`, and all their descendants, parents first."""
        now = None if root is None else self._processes.get(root.pid)
        found = [now] if root and now and now.started == root.started else []
        found += self._by_mark[mark.encode()]
        family: dict[int, Process] = {}
        for process in found:
            if process.pid not in family:
                family[process.pid] = process
                found += self._by_parent[process.pid]
        return list(family.values())


def _environment(process: Process) -> bytes:
    """Return the environment of a process. It reads as empty for a moment while a program is loaded."""
    for _ in range(_LOADING_MILLISECONDS):
        environment = _file(process.pid, "environ")
        # Kernel threads, which have none, are in session 0.
        if environment != b"" or process.session == 0:
            return environment or b""
        time.sleep(0.001)
    return b""


def _file(pid: int, name: str) -> bytes | None:
    if EXISTS:
        with suppress(OSError), open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
            return file.read()
    return None
