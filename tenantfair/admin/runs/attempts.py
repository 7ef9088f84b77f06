"""Shows what a run's attempts came to, from the errors and the workers that its row records."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import Any, Final

from django.template.loader import render_to_string
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.text import Truncator
from django.utils.timezone import now
from django.utils.translation import gettext as _

from tenantfair.admin.base.markup import block, duration, exact_time
from tenantfair.core.display import printable
from tenantfair.models import Run

# The length to which an error's message is cut.
_LONGEST_IN_LIST: Final = 120
_LONGEST_ON_PAGE: Final = 500
# How many starts `worker_ids` keeps.
_WORKERS_KEPT: Final = 32


def message_of(class_path: str, traceback: str) -> str:
    """Return the first line of the exception's message, or else the last line of the traceback."""
    lines = [line for line in traceback.split("\n") if line.strip()]
    # A traceback omits these two module names, and indents the members of an exception group with `|`.
    name = class_path.removeprefix("builtins.").removeprefix("__main__.")
    for line in reversed(lines):
        start, _colon, message = line.lstrip(" |").partition(": ")
        if start == name:
            return message
    return lines[-1].strip() if lines else ""


def error_summary(run: Run) -> SafeString | None:
    """Return a list's cell for the last error, from the annotations of `RunChangeList`; None without one."""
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


def last_duration(run: Run) -> str:
    """Return how long the last attempt took or has taken; empty if the row does not say."""
    if run.last_attempted_at is None or run.status == Run.Status.CANCELLED:
        return ""
    if run.claimed_by is not None:
        return _("%(span)s so far") % {"span": duration(now() - run.last_attempted_at)}
    return "" if run.finished_at is None else duration(run.finished_at - run.last_attempted_at)


def attempt_list(run: Run, *, with_messages: bool) -> SafeString | None:
    """Return a line for each attempt whose end is recorded and for a running one, the last first."""
    lines = [_failure(error, with_messages=with_messages) for error in run.errors]
    # Only the last errors are kept, and a retry by an operator resets `failures`.
    total = max(run.failures, len(lines))
    is_going_well = run.claimed_by is not None or run.status == Run.Status.COMPLETED
    if is_going_well:
        lines.append({"outcome": _("running") if run.claimed_by else _("completed")})
        total += 1
    if not lines:
        return None
    lines.reverse()
    # A start that yielded or lost its worker leaves no error. Then only the last line has a known worker.
    is_every_start = len(run.worker_ids) == min(total, _WORKERS_KEPT)
    is_last_start = is_every_start or is_going_well or run.status == Run.Status.FAILED
    for age, line in enumerate(lines):
        line["number"] = total - age
        if age < len(run.worker_ids) and (is_every_start or (is_last_start and age == 0)):
            line["worker"] = printable(str(run.worker_ids[-1 - age]))
    if is_every_start and lines[-1]["number"] == 1 and run.started_at:
        lines[-1]["started"] = exact_time(run.started_at)
    if is_last_start and run.last_attempted_at:
        lines[0] |= {"started": exact_time(run.last_attempted_at), "duration": last_duration(run)}
    return render_to_string("tenantfair/admin/attempts.html", {"attempts": lines})


def _failure(error: dict[str, str], *, with_messages: bool) -> dict[str, Any]:
    class_path, traceback = (error.get(key, "") for key in ("exception_class_path", "traceback"))
    line = {"error": printable(class_path)}
    # Earlier releases stored no time, and neither does the database when it ends an attempt.
    with suppress(ValueError):
        line["failed"] = exact_time(datetime.fromisoformat(str(error.get("at"))))
    if with_messages:
        message = Truncator(message_of(class_path, traceback)).chars(_LONGEST_ON_PAGE)
        line |= {"message": printable(message), "traceback": block(traceback)}
    return line
