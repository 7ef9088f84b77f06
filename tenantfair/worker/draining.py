"""Decides the next step of a worker that claims no more. It changes nothing, so a table can test it."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple


class Step(Enum):
    """What a worker does while it still holds leases."""

    WAIT = auto()
    # Wait for the tasks that may not be cut off, and move the end of the drain for them.
    WAIT_LONGER = auto()
    # The same, and interrupt all other tasks.
    INTERRUPT_OTHERS = auto()
    # Give outcomes to the running tasks, and end.
    CUT_OFF = auto()
    # End although outcomes are not stored. Their leases are left to expire.
    GIVE_UP = auto()
    # The same, at once and with the exit code of a forced stop.
    FORCE = auto()


class Drain(NamedTuple):
    """What a draining worker knows. Times are those of `time.monotonic()`."""

    now: float
    # Whether a second signal has come, or one of the worker's own threads has died.
    is_forced: bool
    # The end of the drain timeout, and the same after `WAIT_LONGER` has moved it. None before a stop.
    deadline: float | None
    moved_deadline: float | None
    # Whether the process has to end, and the end of the tasks' grace if the supervisor has ordered that.
    is_retiring: bool
    grace_ends_at: float | None
    has_tasks: bool
    # Whether one of them may not be cut off.
    must_finish: bool
    are_all_stuck: bool
    # Whether the run or the serial key of a stuck task has waited `FREEZE_TIMEOUT` for the process to end.
    has_waited_too_long: bool
    # Whether all tasks ended long ago, and only databases that are away have yet to store outcomes.
    is_held_up: bool


def next_step(drain: Drain) -> Step:
    """Return what the worker does next. The first rule that applies decides."""
    if drain.is_forced:
        return Step.FORCE
    deadline = drain.grace_ends_at if drain.deadline is None else drain.deadline
    is_late = deadline is not None and drain.now > deadline
    if drain.must_finish:
        return Step.INTERRUPT_OTHERS if is_late else Step.WAIT_LONGER
    if drain.has_tasks:
        is_hopeless = drain.has_waited_too_long or (drain.is_retiring and drain.are_all_stuck)
        return Step.CUT_OFF if is_late or is_hopeless else Step.WAIT
    if drain.moved_deadline is not None:
        return Step.GIVE_UP if drain.now > drain.moved_deadline else Step.WAIT
    if is_late:
        return Step.CUT_OFF
    return Step.GIVE_UP if drain.is_held_up else Step.WAIT
