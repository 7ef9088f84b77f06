"""Keeps the processes that attempts have started, and kills them with their descendants.

A task may keep a process for other runs. So one that is not private ends only with the worker's process.
"""

from __future__ import annotations

import os
import subprocess
import threading
import weakref
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from multiprocessing.process import BaseProcess
from types import FrameType
from typing import Any, Final

import psutil

from tenantfair.core import errors
from tenantfair.execution.control import CallControl
from tenantfair.execution.leftovers import owners
from tenantfair.execution.leftovers.owners import Helper, Owner
from tenantfair.execution.locations import of_thread
from tenantfair.utils import process_table
from tenantfair.utils.process_table import Table

Handle = subprocess.Popen[Any] | BaseProcess
_WAITS: Final = ("Popen.wait", "Popen.communicate")


@dataclass(eq=False, slots=True)
class Child:
    """A process that an attempt has started."""

    # Weak, so that its pipes close when the program drops it.
    handle: weakref.ref[Handle]
    # The work that started it; None in the attempt's own thread.
    helper: Helper | None
    # No other run can use it: the task never saw the handle, as with `subprocess.run()`, or awaits its end.
    is_private: bool
    mark: str = field(default_factory=process_table.new_mark)
    root: psutil.Process | None = None


@dataclass(slots=True)
class _Started:
    """The processes of one attempt, and the ids that were in use before the first, which no search reads."""

    older: set[int]
    children: list[Child] = field(default_factory=list)


_started: Final[dict[Owner, _Started]] = {}
# Those of attempts that the worker has given up, whose threads may end just before `kill_all()`.
_abandoned: Final[list[Child]] = []


@contextmanager
def starting(owner: Owner, handle: Handle, *, is_private: bool = False) -> Iterator[str]:
    """Note the process that `handle` starts in the block. Yield the mark for its environment."""
    child = Child(weakref.ref(handle), owners.helpers.get(threading.get_ident()), is_private)
    # Before the start, because the task may be interrupted at any point.
    started = _started.get(owner) or _started.setdefault(owner, _Started(set(psutil.pids())))
    started.children.append(child)
    try:
        yield child.mark
    finally:
        if (pid := _pid(handle)) is not None:
            child.root = process_table.read(pid)
        if owner.has_ended:  # in its own thread
            _started.pop(owner, None)


def started_by(owner: Owner) -> list[Child]:
    """Return the processes that a running attempt has started so far."""
    return list(started.children) if (started := _started.get(owner)) else []


def note_wait(owner: Owner) -> None:
    """Count the process for whose end the task is waiting as private."""
    if children := started_by(owner):
        for child in _awaited(children, of_thread(owner.control.thread)):
            child.is_private = True


def kill_timed_out(control: CallControl, error: BaseException) -> None:
    """Kill the processes of the call under `control` whose `TimeoutExpired` is `error` or has led to it.

    The task has awaited their end, so no other run uses them, and its retry would start them again.
    """
    children = [child for owner in list(_started) if owner.control is control for child in started_by(owner)]
    timeouts = [each for each in errors.linked(error) if issubclass(type(each), subprocess.TimeoutExpired)]
    frames = [frame for each in timeouts for frame in errors.frames_of(each)]
    _kill([child for child in _awaited(children, frames) if not child.is_private], (), detached_too=True)


def _awaited(children: Collection[Child], frames: Collection[FrameType]) -> list[Child]:
    handles = [frame.f_locals.get("self") for frame in frames if frame.f_code.co_qualname in _WAITS]
    return [child for child in children if (handle := child.handle()) is not None and handle in handles]


def stop(children: Collection[Child]) -> None:
    """Kill the private processes of an attempt that is being stopped."""
    _kill(_private(children), (), detached_too=True)


def any_left(owner: Owner) -> bool:
    """Return whether a process that a running attempt has started, or a descendant, still runs."""
    if (started := _started.get(owner)) is None:
        return False
    table = Table(started.older, None)
    return any(table.family(child.root, child.mark) for child in started.children)


def end(owner: Owner, *, is_normal: bool) -> None:
    """Kill what is left of an ended attempt's private processes. A detached daemon goes on.

    After a normal end, so do the processes of jobs that still work.
    """
    if (started := _started.get(owner)) is None:
        return
    at_work = list(owners.helpers.values()) if is_normal else []
    doomed = _private([child for child in started.children if child.helper not in at_work])
    _kill(doomed, started.older, detached_too=False)
    if owner.control.is_abandoned:
        _abandoned.extend(started.children)
    _started.pop(owner, None)


def kill_all() -> None:
    """Kill the processes of running attempts, and those of earlier ones that are not detached."""
    running = [child for owner in list(_started) for child in started_by(owner)]
    _kill(running + _abandoned, (), detached_too=True)
    process_table.kill_marked(process_table.MARK_PREFIX, os.getsid(0))


def forget() -> None:
    """Forget all processes, in a forked child."""
    _started.clear()
    _abandoned.clear()


def _private(children: Collection[Child]) -> list[Child]:
    """Return the private ones of `children`, except those of a running thread, which may serve other runs."""
    serving = [helper for helper in list(owners.helpers.values()) if helper.thread]
    return [child for child in children if child.is_private and child.helper not in serving]


def _kill(children: Collection[Child], older: Collection[int], *, detached_too: bool) -> None:
    """Kill `children` with their descendants. A detached process is one in another session."""
    roots = [(child.root, child.mark) for child in children]
    process_table.kill(roots, older, None if detached_too else os.getsid(0))


def _pid(handle: Handle) -> int | None:
    try:
        return handle.pid
    except (AttributeError, ValueError):  # it has not started, or was closed
        return None
