"""A record of what tasks did, in a file that no transaction and no server crash can take back.

Each line is one append of a JSON object: which run of which tenant started or ended in which process, at
which time of the machine's monotonic clock.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

VARIABLE = "PROCESS_LEDGER"


def is_isolated(pid: int | str = "self") -> bool:
    """Return whether the process is a task process, or one that forks those."""
    if pid == "self":
        return _was_isolated(os.getpid())
    found = re.search(rb"TENANTFAIR_PROCESS=(\w+):\d+:(\d+)", Path(f"/proc/{pid}/environ").read_bytes())
    # A fork of the worker has its environment, but another parent and a session of its own.
    return bool(found) and (
        found[1] == b"task"
        or (int(found[2]) != parent_of(pid) and os.getsid(pid) == pid and _descends_from(pid, int(found[2])))
    )


@cache
def _was_isolated(pid: int) -> bool:
    """Keep the first answer, because a fork loses its ancestors when the worker ends the fork server."""
    return is_isolated(pid)


def _descends_from(pid: int, ancestor: int) -> bool:
    """Return False for a worker whose supervisor has died."""
    while pid > 1 and pid != ancestor:
        pid = parent_of(pid)
    return pid == ancestor


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[1])


@cache
def worker_pid() -> int:
    """Return the process id of the worker that runs this task, in a thread or in a child."""
    pid = os.getpid()
    while is_isolated(pid):
        pid = parent_of(pid)
    return pid


@contextmanager
def execution(context: Any) -> Iterator[None]:
    """Tell the start of a task's body and its end, however it ends; only a process that dies tells no end."""
    _write("start", context)
    try:
        yield
    finally:
        _write("end", context, owner=context.still_owner())


def _write(event: str, context: Any, **facts: Any) -> None:
    line = {
        "event": event,
        "run": str(context.run_id),
        "tenant": context.tenant_id,
        "pid": worker_pid(),
        "child": os.getpid() if is_isolated() else None,
        "attempt": context.attempt,
        "at": time.monotonic(),
        **facts,
    }
    append(line)


def append(line: dict[str, Any]) -> None:
    """Append one line; a single write to a file opened for appending is never torn."""
    handle = os.open(os.environ[VARIABLE], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    try:
        os.write(handle, (json.dumps(line) + "\n").encode())
    finally:
        os.close(handle)


@dataclass(frozen=True)
class Execution:
    """One start of one run; `ended` is None when the process did not live to see its end."""

    run: str
    tenant: str | None
    pid: int
    started: float
    ended: float | None


class Ledger:
    """What has been written so far."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def lines(self) -> list[dict[str, Any]]:
        if not self.path.exists():
            return []
        # A reader can see the first part of a line that is being appended.
        *whole, _ = self.path.read_text().split("\n")
        return [json.loads(line) for line in whole]

    def events(self, event: str) -> list[dict[str, Any]]:
        return [line for line in self.lines() if line["event"] == event]

    def processes(self) -> set[int]:
        """Return the ids of the processes in which tasks have started."""
        return {line["child"] or line["pid"] for line in self.events("start")}

    def executions(self) -> list[Execution]:
        """Pair each start with the end that the same process wrote for the same attempt at the run.

        An attempt that an outage has interrupted starts again under the same number.
        """
        ends = defaultdict(list)
        for line in reversed(self.events("end")):
            ends[_attempt(line)].append(line["at"])
        executions = []
        for line in self.events("start"):
            ended = ends[_attempt(line)].pop() if ends[_attempt(line)] else None
            executions.append(Execution(line["run"], line["tenant"], line["pid"], line["at"], ended))
        return executions

    def most_at_once(self, *, gone: dict[int, float] | None = None) -> dict[str | None, int]:
        """Return, by tenant, how many executions ran at the same time at most.

        `gone` says when a process was killed or stopped: what it had not ended by then counts no longer.
        """
        changes: dict[str | None, list[tuple[float, int]]] = defaultdict(list)
        for execution in self.executions():
            lost = (gone or {}).get(execution.pid, float("inf"))
            until = min(lost, execution.ended if execution.ended is not None else float("inf"))
            changes[execution.tenant] += [(execution.started, 1), (until, -1)]
        most: dict[str | None, int] = {}
        for tenant, moves in changes.items():
            running = 0
            for _, change in sorted(moves):
                running += change
                most[tenant] = max(most.get(tenant, 0), running)
        return most


def _attempt(line: dict[str, Any]) -> tuple[str, int, int]:
    return line["run"], line["pid"], line["attempt"]
