"""Shows the last error of a run: its class to all staff, its message only with `view_payload`."""

from __future__ import annotations

from typing import Final

from django.db.models import QuerySet, TextField, Value
from django.db.models.fields.json import KeyTextTransform
from django.db.models.functions import Cast, Right
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.text import Truncator

from tenantfair.admin.markup import block
from tenantfair.admin.run_filters import ERROR_CLASS, LAST_ERROR
from tenantfair.core.display import printable
from tenantfair.models import Run

# The message is looked for in this many characters at the end of the traceback.
_TRACEBACK_END: Final = 2_000
_LONGEST_IN_LIST: Final = 120
_LONGEST_ON_PAGE: Final = 500


def with_last_error(queryset: QuerySet[Run], *, with_message: bool) -> QuerySet[Run]:
    """Annotate `error_class` and `traceback_end`, so that a list loads no whole traceback."""
    traceback = Cast(KeyTextTransform("traceback", LAST_ERROR), TextField())
    end = Right(traceback, _TRACEBACK_END) if with_message else Value("")
    return queryset.annotate(error_class=ERROR_CLASS, traceback_end=end)


def message_of(class_path: str, traceback: str) -> str:
    """Return the first line of the exception's message, or else the last line of the traceback."""
    lines = [line for line in traceback.split("\n") if line.strip()]
    # Python leaves out these two modules, and draws a margin around a group of exceptions.
    name = class_path.removeprefix("builtins.").removeprefix("__main__.")
    for line in reversed(lines):
        start, _, message = line.lstrip(" |").partition(": ")
        if start == name:
            return message
    return lines[-1].strip() if lines else ""


def in_full(run: Run, *, with_message: bool) -> dict[str, str]:
    """Return the class of a run's last error and, on demand, its message and traceback; empty without one."""
    if not run.errors:
        return {}
    class_path, traceback = (run.errors[-1].get(key, "") for key in ("exception_class_path", "traceback"))
    shown = {"class_path": printable(class_path)}
    if with_message:
        message = Truncator(message_of(class_path, traceback)).chars(_LONGEST_ON_PAGE)
        shown |= {"message": printable(message), "traceback": block(traceback)}
    return shown


def summary(run: Run) -> SafeString | None:
    """Return the last error of a run from `with_last_error()` as a cell of a list; None if it has none."""
    class_path = vars(run).get("error_class")
    if not class_path:
        return format_html("{}", printable(run.poison_reason)) if run.poison_reason else None
    message = message_of(class_path, vars(run)["traceback_end"] or "")
    return format_html(
        '<code class="tenantfair-code" title="{}">{}</code> <span class="tenantfair-detail">{}</span>',
        printable(class_path),
        printable(class_path.rpartition(".")[2]),
        printable(Truncator(message).chars(_LONGEST_IN_LIST)),
    )
