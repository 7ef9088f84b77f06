"""Says in a few words where a call is. It reads only names, never a value or a line of source."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import takewhile
from types import CoroutineType, FrameType
from typing import Final

from tenantfair.core.display import printable
from tenantfair.core.errors import is_callers

UNKNOWN: Final = "an unknown place"
_LONGEST_NAME: Final = 150


def of_thread(thread: int | None) -> list[FrameType]:
    """Return the frames of a thread, the outermost first."""
    frame, frames = sys._current_frames().get(thread or 0), []
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return frames[::-1]


def of_coroutine(coroutine: object, loop_thread: int, sync_thread: int | None) -> list[FrameType]:
    """Return the frames of a coroutine and of what it awaits, the outermost first.

    `sync_thread` is the one that `sync_to_async()` uses for it.
    """
    frames = list(_awaited(coroutine))
    if frames and frames[0] in (running := of_thread(loop_thread)):
        return running[running.index(frames[0]) :]
    if any(_package(frame) == "asgiref" for frame in frames):
        inner = takewhile(lambda frame: _package(frame) != "asgiref", reversed(of_thread(sync_thread)))
        # Without any of the project's code, the thread is idle, or the awaiting line says more.
        if any(map(_is_projects, job := list(inner)[::-1])):
            return frames + job
    return frames


def describe(frames: list[FrameType]) -> str:
    """Return the project's innermost line, the library call that it makes, and where that call is now."""
    own = list(filter(_is_projects, frames))
    if not own:
        # The project is installed like a library. Its package is the first that the call has entered.
        package = next(map(_package, filter(_may_be_projects, frames)), None)
        own = [frame for frame in frames if _package(frame) == package]
    if not own:
        return UNKNOWN
    code = own[-1].f_code
    own_line = f"{_short(code.co_filename)}:{own[-1].f_lineno} in {_short(code.co_name)}"
    if not (inside := frames[frames.index(own[-1]) + 1 :]):
        return own_line
    return f"{own_line}, inside {' > '.join(dict.fromkeys(map(_function, (inside[0], inside[-1]))))}"


def _awaited(coroutine: object) -> Iterator[FrameType]:
    # By type, because any attribute of another awaitable may run the project's code.
    while type(coroutine) is CoroutineType and (frame := coroutine.cr_frame):
        yield frame
        coroutine = coroutine.cr_await


def _is_projects(frame: FrameType) -> bool:
    path = frame.f_code.co_filename
    return _may_be_projects(frame) and "/site-packages/" not in path and "/dist-packages/" not in path


def _may_be_projects(frame: FrameType) -> bool:
    return _package(frame) not in sys.stdlib_module_names and not is_callers(frame)


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _function(frame: FrameType) -> str:
    return _short(f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}")


def _short(name: str) -> str:
    return printable(name)[-_LONGEST_NAME:]
