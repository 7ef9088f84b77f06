"""Makes exceptions safe to format and to store.

Formatting an exception runs its own code (`__str__`, `__repr__`, `__notes__`), which may hang, raise, or
return 100 MB. `bounded()` tries that code under a deadline. If it misbehaves, callers get a stand-in with the
same class name, frames and causes, and a message of limited length.
"""

from __future__ import annotations

import sys
import threading
import time
import traceback
from contextlib import suppress
from contextvars import copy_context
from datetime import UTC, datetime
from types import FrameType, TracebackType
from typing import Any, Final

from tenantfair.conf import installed_frameworks
from tenantfair.exceptions import TenantFairError
from tenantfair.utils.own_connections import close_own_connections

MAX_FRAMES: Final = 64
_MAX_EXCEPTIONS: Final = 32
_MAX_NOTES: Final = 32
_MESSAGE_CHARACTERS: Final = 8192
_TRACEBACK_CHARACTERS: Final = 262_144
_DEADLINE_SECONDS: Final = 2.0
_UNREADABLE: Final = "<the message of this exception could not be read>"
ERROR_BYTES: Final = 8192
_PATH_BYTES: Final = 512
_REPLACEMENT: Final = "\N{REPLACEMENT CHARACTER}"
_CUT: Final = "\n[... cut ...]\n"
# The packages whose frames lie between a worker and the function of a task.
_CALLERS: Final = (
    *("tenantfair.", "django.tasks.", "django_tasks.", "sentry_sdk."),
    *("asgiref.", "asyncio.", "concurrent.futures.", "contextlib."),
)


def from_task(error: BaseException) -> BaseException:
    """Make the tracebacks of `error` and its causes start at their first frame that is not a caller's.

    Without such a frame, one of our own errors keeps its last, as its message says all. Any other keeps all.
    """
    for member in _members(error):
        entry = _slot(member, "__traceback__")
        if entry is None:
            continue
        while is_callers(entry.tb_frame) and entry.tb_next is not None:
            entry = entry.tb_next
        if not is_callers(entry.tb_frame) or issubclass(type(member), TenantFairError):
            BaseException.with_traceback(member, entry)
    return error


def linked(error: BaseException) -> list[BaseException]:
    """Return `error` with all its causes, contexts and group members, also those that no traceback shows."""
    found, pending = {}, [error]
    while pending:
        if id(current := pending.pop()) not in found:
            found[id(current)] = current
            links = (_slot(current, "__cause__"), _slot(current, "__context__"), *_grouped(current, None))
            pending += [link for link in links if link is not None]
    return list(found.values())


def frames_of(error: BaseException) -> list[FrameType]:
    return [frame for frame, _ in traceback.walk_tb(_slot(error, "__traceback__"))]


def is_callers(frame: FrameType) -> bool:
    """Return whether a frame is of a package that lies between a worker and the function of a task."""
    module = f"{frame.f_globals.get('__name__')}."
    # Another framework's entry point is named after its package.
    return module.startswith(_CALLERS) or module.partition(".")[0] in installed_frameworks()


def bounded(error: BaseException) -> BaseException:
    """Return `error` if it formats promptly and to a moderate length, else a stand-in for it."""
    inspection = _Inspection(error)
    thread = threading.Thread(
        target=copy_context().run, args=[inspection.run], name="tenantfair-describe", daemon=True
    )
    with suppress(RuntimeError):  # the system has no thread left; the stand-in then has no message
        thread.start()
        thread.join(_DEADLINE_SECONDS)
    if inspection.is_safe:
        return error
    return _stand_in(error, dict(inspection.messages), {id(member) for member in inspection.members})


class _Inspection:
    """Runs the code of an exception, its causes and its members, in a thread that may never return."""

    def __init__(self, error: BaseException) -> None:
        self.members = _members(error)
        self.messages: dict[int, str] = {}
        self.is_safe = False
        self._deadline = time.monotonic() + _DEADLINE_SECONDS

    def run(self) -> None:
        try:
            with suppress(BaseException):
                whole = [self._read(member) for member in self.members]
                self.is_safe = all(whole) and len(whole) < _MAX_EXCEPTIONS and self._formats()
        finally:
            sys.settrace(None)
            close_own_connections()  # a message may be made from a lazy relation

    def _read(self, error: BaseException) -> bool:
        """Keep the message and the notes of `error`; return whether they were kept whole."""
        sys.settrace(self._interrupt)
        try:
            text = str.__str__(str(error))
            self.messages[id(error)] = _shortened(text)
            notes = getattr(error, "__notes__", [])
            text = "\n".join([_shortened(text), *(_shortened(str(note)) for note in notes[:_MAX_NOTES])])
        except BaseException:  # the exception's own code may raise anything, and the deadline raises too
            return False
        self.messages[id(error)] = _shortened(text)
        return len(text) <= _MESSAGE_CHARACTERS and len(notes) <= _MAX_NOTES

    def _formats(self) -> bool:
        for member in self.members:
            repr(member)
        # Not traced: that is too slow for deep tracebacks, and the exception's code is known to return.
        sys.settrace(None)
        text = "".join(traceback.format_exception(self.members[0]))
        return len(text) <= _TRACEBACK_CHARACTERS and text == _encodable(text)

    def _interrupt(self, frame: FrameType, event: str, argument: object) -> Any:
        """Trace function that ends an endless loop, which would otherwise take CPU time for ever."""
        if time.monotonic() > self._deadline:
            raise SystemExit
        return self._interrupt


def _members(error: BaseException) -> list[BaseException]:
    """Return `error` and the exceptions that its traceback shows, nearest first, up to the limit."""
    members = [error]
    for member in members:
        for other in (_slot(member, "__cause__"), _context(member), *_grouped(member)):
            if (
                other is not None
                and len(members) < _MAX_EXCEPTIONS
                and all(other is not one for one in members)
            ):
                members.append(other)
    return members


def _stand_in(error: BaseException, messages: dict[int, str], unused: set[int]) -> Exception:
    """Return a plain exception that is shown like `error`; each id in `unused` is copied at most once."""
    unused.discard(id(error))
    message = messages.get(id(error), _UNREADABLE)
    members = [_stand_in(one, messages, unused) for one in _grouped(error) if id(one) in unused]
    names = {
        name: vars(type)[name].__get__(type(error)) for name in ("__name__", "__module__", "__qualname__")
    }
    kind = type(names.pop("__name__"), (ExceptionGroup if members else Exception,), names)
    copy: Exception = kind(message, members) if members else kind(message)
    for name, linked in (("__cause__", _slot(error, "__cause__")), ("__context__", _context(error))):
        if id(linked) in unused:
            setattr(copy, name, _stand_in(linked, messages, unused))
    return copy.with_traceback(_without_variables(_slot(error, "__traceback__")))


def _without_variables(first: TracebackType | None) -> TracebackType | None:
    """Return the last frames of a traceback, cleared: error trackers call `repr()` on variables."""
    cleared: list[TracebackType] = []
    entry = first
    while entry is not None:
        with suppress(RuntimeError):  # the frame that handles the exception is still running
            entry.tb_frame.clear()
            cleared.append(entry)
        entry = entry.tb_next
    return cleared[-MAX_FRAMES:][0] if cleared else first


def _slot(error: BaseException, name: str) -> Any:
    """Read a built-in attribute without running code of the exception's class."""
    return vars(BaseException)[name].__get__(error)


def _context(error: BaseException) -> Any:
    return None if _slot(error, "__suppress_context__") else _slot(error, "__context__")


def _grouped(error: BaseException, most: int | None = _MAX_EXCEPTIONS) -> tuple[BaseException, ...]:
    if not issubclass(type(error), BaseExceptionGroup):
        return ()
    return tuple(vars(BaseExceptionGroup)["exceptions"].__get__(error)[:most])


def _shortened(text: str) -> str:
    half = _MESSAGE_CHARACTERS // 2
    return _encodable(text if len(text) <= _MESSAGE_CHARACTERS else text[:half] + _CUT + text[-half:])


def _encodable(text: str) -> str:
    """Escape lone surrogates: a log handler that writes UTF-8 would drop the whole record."""
    return text.encode(errors="backslashreplace").decode()


def safe_error_text(text: str, limit_bytes: int = ERROR_BYTES) -> str:
    """Return `text` without U+0000 and lone surrogates, at most `limit_bytes` of UTF-8 long.

    Longer text keeps its beginning and its end, because a traceback ends with its message.
    """
    cut = len(text) > limit_bytes
    if cut:
        # A character has at least one byte, so this bounds the work on text of any length.
        text = text[:limit_bytes] + text[-limit_bytes:]
    clean = text.replace("\0", _REPLACEMENT).encode("utf-8", "replace")
    if not cut and len(clean) <= limit_bytes:
        return clean.decode()
    room = max(limit_bytes - len(_CUT), 0)
    head, tail = clean[: room // 2], clean[len(clean) - (room - room // 2) :]
    return (head.decode("utf-8", "ignore") + _CUT + tail.decode("utf-8", "ignore"))[:limit_bytes]


def error_record(error: BaseException) -> dict[str, str]:
    """Return an exception's class path, its traceback and the time, as text that can always be stored."""
    return record_of_bounded(bounded(error))


def record_of_bounded(exc: BaseException) -> dict[str, str]:
    """Do the same for a result of `bounded()`, without examining it again."""
    kind = type(exc)
    try:
        summary = traceback.TracebackException.from_exception(exc, limit=-MAX_FRAMES, compact=True)
        text = "".join(summary.format())
    except Exception:  # the exception's own code may raise, and the run still needs a record
        text = f"{kind.__name__} (its traceback cannot be formatted)"
    return {
        "exception_class_path": safe_error_text(f"{kind.__module__}.{kind.__qualname__}", _PATH_BYTES),
        "traceback": safe_error_text(text),
        "at": datetime.now(UTC).isoformat(),
    }
