"""Labels and small pieces of HTML that several pages show. None of them uses inline styles."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Final, NamedTuple
from uuid import UUID

from django.utils.functional import lazy
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.timezone import is_aware, localtime, now
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base import names
from tenantfair.core import display
from tenantfair.core.display import printable
from tenantfair.policy.aside import is_aside_at
from tenantfair.runs.reading.searching import SHORT_ID_DIGITS, short_name

TENANTLESS_LABEL: Final = gettext_lazy("(tenantless)")


# A payload of the largest permitted size would make a page of a megabyte.
LONGEST_TEXT: Final = 20_000

# By `runs.states.Word`.
STATE_LABELS: Final = {
    "running": gettext_lazy("running"),
    "due": gettext_lazy("due"),
    "scheduled": gettext_lazy("scheduled"),
    "retrying": gettext_lazy("retrying"),
    "waiting": gettext_lazy("waiting for a signal or a key"),
    "poisoned": gettext_lazy("poisoned"),
    "completed": gettext_lazy("completed"),
    "failed": gettext_lazy("failed"),
    "cancelled": gettext_lazy("cancelled"),
}


class Tile(NamedTuple):
    """A large number that links to what it counts, with lines of detail."""

    label: str
    value: str
    url: str = ""
    details: Sequence[str] = ()
    is_bad: bool = False


def link(text: object, url: str) -> SafeString:
    return format_html('<a href="{}">{}</a>', url, text) if url else format_html("{}", text)


def id_label(scope_key: str) -> str:
    """Return a scope's id for display, with invisible and direction characters escaped. It may be stored."""
    return display.scope_label(scope_key, str(TENANTLESS_LABEL))


def scope_label(scope_key: str) -> str:
    """Return a scope as plain text for this user: its name and id, or else its id. Never store it."""
    return names.named(scope_key) or id_label(scope_key)


def lazy_label(scope_key: str) -> Any:
    """Return `scope_label()` as lazy text, so that the name is read with the others of the page."""
    names.expect([scope_key])
    return lazy(scope_label, str)(scope_key) if names.tenant_rows() else id_label(scope_key)


def badge(kind: str, label: object) -> SafeString:
    """Return a label with the CSS class that gives `kind` its colour."""
    return format_html('<span class="tenantfair-state tenantfair-{}">{}</span>', kind, label)


def state_badge(word: str) -> SafeString:
    return badge(word, STATE_LABELS[word])


def tenant_cell(scope_key: str) -> SafeString:
    return format_html('<span class="tenantfair-scope" title="{0}">{0}</span>', id_label(scope_key))


def highlight(text: object) -> SafeString:
    """Return text that needs the reader's attention."""
    return format_html('<strong class="tenantfair-alert">{}</strong>', text)


def with_detail(main: object, detail: object) -> SafeString:
    return format_html('{} <span class="tenantfair-detail">{}</span>', main, detail)


def time_tag(exact: str, words: str) -> SafeString:
    return format_html('<time datetime="{0}" title="{0}">{1}</time>', exact, words)


def moment(when: datetime | None) -> SafeString:
    """Return a time relative to now, with the exact time on hover."""
    if when is None:
        return SafeString("-")
    if is_aside_at(when):
        return format_html("{}", exact_time(when))
    ahead = when - now()
    text = _("in %(span)s") if ahead > timedelta(0) else _("%(span)s ago")
    return time_tag(exact_time(when), text % {"span": duration(abs(ahead))})


def exact_time(when: datetime) -> str:
    """Return a point in time to the second, in the reader's time zone."""
    if is_aside_at(when):
        return _("after its task's pause")
    # Without USE_TZ times are naive, and local already.
    if is_aware(when):
        with suppress(OverflowError):  # the calendar's first and last hours have no local time in some zones
            when = localtime(when)
    return when.isoformat(" ", "seconds")


def code(text: object) -> SafeString:
    """Return an identifier in the fixed-width font."""
    return format_html('<code class="tenantfair-code">{}</code>', printable(str(text)))


def task_name(path: str) -> SafeString:
    return format_html('<span title="{}">{}</span>', printable(path), code(short_name(path)))


def block(text: str, length: int = 0) -> SafeString:
    """Return text, cut to fit the page. If `text` is an excerpt, `length` is the full length."""
    length = max(length, len(text))
    if length > LONGEST_TEXT:
        text = _("%(start)s\n… (%(number)d more characters)") % {
            "start": text[:LONGEST_TEXT],
            "number": length - LONGEST_TEXT,
        }
    escaped = "\n".join(printable(line.expandtabs()) for line in text.split("\n"))
    return format_html('<pre class="tenantfair-block">{}</pre>', escaped)


def json_block(start: str | None, length: int | None) -> SafeString:
    """Return the start of a JSON text of `length` characters, indented if it is whole and can be parsed."""
    text = "null" if start is None else start
    if (length or 0) <= len(text):
        with suppress(ValueError, RecursionError):
            text = json.dumps(json.loads(text), indent=2, ensure_ascii=False)
    return block(text, length or 0)


def duration(span: timedelta | None) -> str:
    """Return a span in its two largest units, such as `2 h 5 min`. A second unit of 0 is left out."""
    if span is None:
        return "-"
    seconds = max(int(span.total_seconds()), 0)
    days, hours, minutes = seconds // 86_400, seconds // 3_600 % 24, seconds // 60 % 60
    if days:
        text = _("%(days)d d %(hours)d h") if hours else _("%(days)d d")
    elif hours:
        text = _("%(hours)d h %(minutes)d min") if minutes else _("%(hours)d h")
    elif minutes:
        text = _("%(minutes)d min %(seconds)d s") if seconds % 60 else _("%(minutes)d min")
    else:
        text = _("%(seconds)d s")
    return text % {"days": days, "hours": hours, "minutes": minutes, "seconds": seconds % 60}


def short_id(run_id: UUID) -> SafeString:
    end = run_id.hex[-SHORT_ID_DIGITS:]
    return format_html('<code class="tenantfair-code" title="{}">…{}</code>', run_id, end)
