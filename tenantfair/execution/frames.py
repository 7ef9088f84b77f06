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
    cleared: set[FrameType] = set()
    for member in errors.linked(error):
        frames = errors.frames_of(member)
        for frame in frames:
            _clear_with_callers(frame, cleared)
        if not all(map(_is_safe_to_clear, frames)):
            # Only as a last resort, because a log handler may still want to format the traceback.
            BaseException.with_traceback(member, None)


def _clear_with_callers(frame: FrameType | None, cleared: set[FrameType]) -> None:
    """Clear the callers too: `errors.from_task()` has cut them from the traceback, but they stay linked."""
    chain = []
    while frame is not None and frame not in cleared:
        chain.append(frame)
        frame = frame.f_back
    for each in reversed(chain):
        # A frame that still names a finished caller has finished too: a suspended one names none.
        if _is_safe_to_clear(each) or each.f_back in cleared:
            with suppress(RuntimeError):  # the frame has not finished
                each.clear()
                cleared.add(each)
                # Before Python 3.13, this refreshes the copy that Sentry's reading has left in the frame.
                _ = each.f_locals


def _is_safe_to_clear(frame: FrameType) -> bool:
    """Return False if clearing could close a suspended coroutine, which other runs may rely on."""
    return sys.version_info >= (3, 13) or not frame.f_code.co_flags & _SUSPENDABLE
