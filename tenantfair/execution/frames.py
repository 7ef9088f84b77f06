"""Frees the local variables that the exception of an ended attempt still holds.

An exception and its frames usually form a reference cycle. The garbage collector counts objects and not
bytes, so a few large variables could stay for hours.
"""

from __future__ import annotations

import inspect
import sys
from contextlib import suppress
from types import FrameType
from typing import Final

from tenantfair.core import errors

_SUSPENDABLE: Final = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def release(error: BaseException) -> None:
    """Clear the finished frames of `error` and its causes. Call it after the failure has been reported."""
    seen: set[FrameType] = set()
    members = errors.linked(error)
    frames = [frame for member in members for frame in errors.frames_of(member)]
    for frame in frames:
        _clear_with_callers(frame, seen)
    if not all(map(_is_safe_to_clear, frames)):
        # Only as a last resort, because a log handler may still want to format the tracebacks. All have to
        # go, because a cause's frames lead to the uncleared frame through their callers.
        for member in members:
            BaseException.with_traceback(member, None)


def _clear_with_callers(frame: FrameType | None, seen: set[FrameType]) -> None:
    """Clear the callers too: `errors.from_task()` has cut them from the traceback, but they stay linked."""
    with suppress(RuntimeError):  # the frame has not finished, and so neither have its callers
        while frame is not None and frame not in seen:
            seen.add(frame)
            caller = frame.f_back
            if _is_safe_to_clear(frame):
                frame.clear()
                # Before Python 3.13, this refreshes the copy that Sentry's reading has left in the frame.
                _ = frame.f_locals
            frame = caller


def _is_safe_to_clear(frame: FrameType) -> bool:
    """Return False if clearing could close a suspended coroutine, which other runs may rely on."""
    return sys.version_info >= (3, 13) or not frame.f_code.co_flags & _SUSPENDABLE
