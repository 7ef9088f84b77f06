"""The ledger as the rules read it.

No rule allows for delays. A line is written after the fact that it tells, and `began` is read before it, so
a rule reports only what is wrong in every order of events that fits the lines.
"""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass, field
from itertools import pairwise
from types import SimpleNamespace

DRAIN_SECONDS = 3


@dataclass(kw_only=True)
class Execution:
    """One start of a run. It was granted between `claimed` and `started`."""

    run: str
    tenant: str
    task: str
    queue: str
    database: str
    worker: str
    pid: int
    ancestors: list[int]
    attempt: int
    # Of the run. A claim that a worker gave back unstarted does not count.
    first_claimed: float
    claimed: float
    # Whether this claim gave the run its slot. A run that yields or loses its worker keeps the one it has.
    is_admission: bool
    is_isolated: bool
    facts: dict
    started: float
    ended: float | None = None
    outcome: str | None = None
    # Until when it certainly had its lease.
    held_until: float = field(init=False)
    # The earliest time at which the run can have got its slot.
    admitted: float = field(init=False)

    def __str__(self):
        return f"{self.task} {self.run} of {self.tenant}, started {self.started:.3f} on {self.database}"


def grouped(items, key):
    groups = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return groups


def crowds(executions):
    """Yield each execution with all those that held a lease when it started, itself included."""
    running = []
    for one in sorted(executions, key=lambda each: each.started):
        if one.held_until > one.started:
            running = [other for other in running if other.held_until > one.started] + [one]
            yield one, running


class History:
    def __init__(self, lines):
        ordered = sorted((SimpleNamespace(**line) for line in lines), key=lambda line: line.at)
        self._lines = grouped(ordered, lambda line: line.event)
        self._edits = grouped(self.lines("set"), lambda line: (line.option, line.subject))
        # By run, when the driver began to cancel it.
        cancels = [*self.lines("cancel"), *self.lines("may cancel")]
        self.cancels = {run: line.began for line in reversed(cancels) for run in line.runs}
        self.executions = sorted(self._read_executions(), key=lambda one: one.claimed)
        self.runs = grouped(self.executions, lambda one: one.run)
        stops = self.lines("disturbance", kind="stop")
        for one in self.executions:
            lost = [stop.began for stop in stops if stop.target == one.worker and stop.at >= one.claimed]
            one.held_until = min(one.ended or one.started, self.cancels.get(one.run, math.inf), *lost)
            one.admitted = one.claimed if one.is_admission else -math.inf
        for one, following in self.successions():
            following.admitted = max(following.admitted, one.admitted)
            one.held_until = min(one.held_until, following.claimed)

    def _read_executions(self):
        ends = {line.execution: line for line in self.lines("end")}
        for line in self.lines("start"):
            facts = {name: value for name, value in vars(line).items() if name in Execution.__annotations__}
            one = Execution(**facts, started=line.at)
            if end := ends.get(line.execution):
                one.ended, one.outcome = end.at, end.outcome
            yield one

    def lines(self, event, **facts):
        """Return the lines of an event that have these facts, oldest first."""
        return [line for line in self._lines[event] if facts.items() <= vars(line).items()]

    def of(self, task):
        return [one for one in self.executions if one.task == task.name]

    def successions(self):
        """Yield each execution with the next one of its run."""
        for executions in self.runs.values():
            yield from pairwise(executions)

    def causes(self, one, repeat):
        """Return the kinds of the disturbances that may have cost the run its lease before `repeat`."""

        def is_cause(line):
            if line.target not in (one.worker, one.database) or line.began > repeat.started:
                return False
            if line.kind == "crash":
                return line.pid in (one.pid, *one.ancestors)
            if line.kind == "terminate":  # it can only cut off what runs at the end of the drain
                exits = self.lines("exit", pid=line.pid)
                # The process of an isolated task is killed, perhaps before it has sent its outcome.
                may_be_cut = one.outcome == "raised" or one.is_isolated
                is_cut = one.ended is None or (may_be_cut and one.ended > line.began + DRAIN_SECONDS)
                return is_cut and any(end.at >= one.started for end in exits)
            return line.at >= one.claimed

        return {line.kind for line in self.lines("disturbance") if is_cause(line)}

    def values(self, option, subject, since, until, default=None):
        """Return each value that an option can have had at some time in the interval."""
        possible = {default}
        for edit in self._edits[option, subject]:
            if edit.at < since:
                possible = {edit.value}
            elif edit.began <= until:
                possible.add(edit.value)
        return possible
