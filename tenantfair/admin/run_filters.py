"""The filters of a list of runs: read from its address, as a condition, and in words."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final, Self
from uuid import UUID

from django.conf import settings
from django.contrib.admin.options import IncorrectLookupParameters
from django.db.models import Case, F, Q, TextField, When
from django.db.models.fields.json import KeyTextTransform, KeyTransform
from django.db.models.functions import Cast, Coalesce, Right
from django.db.models.lookups import Exact, GreaterThanOrEqual, In, LessThan
from django.http import QueryDict
from django.utils import timezone
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from tenantfair.admin.fields import typed_tenant
from tenantfair.admin.markup import STATE_LABELS, exact_time
from tenantfair.admin.object_ids import TENANTLESS_ID, scope_label, to_scope_key
from tenantfair.core.display import printable
from tenantfair.runs import STATE_EXPRESSION

STATE: Final = "state"
SCOPE: Final = "scope"
TASK: Final = "task"
QUEUE: Final = "queue"
ERROR: Final = "error"
WORKER: Final = "worker"
PERIOD: Final = "period"
SINCE: Final = "since"
UNTIL: Final = "until"
SEARCH: Final = "q"
PARAMETERS: Final = frozenset({STATE, SCOPE, TASK, QUEUE, ERROR, WORKER, PERIOD, SINCE, UNTIL})

DUE: Final = "due"
UNSUCCESSFUL: Final = "failed_or_poisoned"
GROUPS: Final = {DUE: ("queued", "ready"), UNSUCCESSFUL: ("failed", "poisoned")}
STATE_CHOICES: Final = {
    "claimed": STATE_LABELS["claimed"],
    DUE: _("waiting to start"),
    UNSUCCESSFUL: _("failed or poisoned"),
    **STATE_LABELS,
}
PERIODS: Final = {"hour": timedelta(hours=1), "day": timedelta(days=1)}
PERIOD_LABELS: Final = {"hour": _("last hour"), "day": _("last 24 hours")}

# The list shows the end of a run id: its beginning is the time, which neighbours share.
SHORT_ID_DIGITS: Final = 8
_SHORT_ID: Final = re.compile(rf"\s*(?:…|\.\.\.)?([0-9a-fA-F]{{{SHORT_ID_DIGITS}}})\s*")

LAST_ERROR: Final = KeyTransform("-1", "errors")
ERROR_CLASS: Final = Cast(KeyTextTransform("exception_class_path", LAST_ERROR), TextField())
# The time that the filters ask about: when the run ended, else when its running attempt or its wait began.
RUN_TIME: Final = Coalesce(
    "finished_at",
    "poisoned_at",
    Case(When(claim_token__isnull=False, then=F("last_attempted_at"))),
    "enqueued_at",
)


@dataclass(frozen=True, kw_only=True, slots=True)
class RunFilters:
    """What an address asks for. An empty text or None does not filter, except for an empty `scope_key`."""

    state: str = ""
    scope_key: str | None = None
    task: str = ""
    queue: str = ""
    error: str = ""
    worker: str = ""
    since: datetime | None = None
    until: datetime | None = None
    search: str = ""

    @classmethod
    def parse(cls, query: QueryDict, *, now: datetime | None = None) -> Self:
        """Read the filters; a period ends at `now`. Raises `IncorrectLookupParameters` for a bad value."""
        state = query.get(STATE)
        state = "claimed" if state == "running" else state
        period = _text(query, PERIOD)
        if (state is not None and state not in STATE_CHOICES) or (period and period not in PERIODS):
            raise IncorrectLookupParameters
        starts = [_moment(query, SINCE), (now or timezone.now()) - PERIODS[period] if period else None]
        return cls(
            state=state or "",
            scope_key=_scope_key(query.get(SCOPE, "")),
            task=_text(query, TASK),
            queue=_text(query, QUEUE),
            error=_text(query, ERROR),
            worker=_text(query, WORKER),
            since=max(filter(None, starts), default=None),
            until=_moment(query, UNTIL),
            search=_text(query, SEARCH),
        )

    @property
    def states(self) -> tuple[str, ...]:
        """The states that match."""
        return GROUPS.get(self.state, (self.state,)) if self.state else tuple(STATE_LABELS)

    @property
    def seeks_one(self) -> bool:
        """Whether the search is for a whole run id, which an index finds whatever the other filters are."""
        return bool(self.search) and not _SHORT_ID.fullmatch(self.search)

    def conditions(self) -> dict[str, Q]:
        """Return the condition of each filter that is set, by its parameter."""
        found = {
            STATE: self.state and Q(In(STATE_EXPRESSION, self.states)),
            SCOPE: self.scope_key is not None and Q(scope_key=self.scope_key),
            TASK: self.task and Q(task_path=self.task),
            QUEUE: self.queue and Q(queue_name=self.queue),
            ERROR: self.error and Q(Exact(ERROR_CLASS, self.error)),
            WORKER: self.worker and Q(claimed_by=self.worker),
            SINCE: self.since and Q(GreaterThanOrEqual(RUN_TIME, self.since)),
            UNTIL: self.until and Q(LessThan(RUN_TIME, self.until)),
            SEARCH: self.search and _has_id(self.search),
        }
        return {name: condition for name, condition in found.items() if isinstance(condition, Q)}

    def in_words(self) -> list[tuple[str, str]]:
        """Return the name and the value of each filter that is set."""
        found = [
            (gettext("tenant"), self.scope_key is not None and scope_label(self.scope_key)),
            (gettext("state"), self.state and STATE_CHOICES[self.state]),
            (gettext("task"), printable(self.task)),
            (gettext("queue"), printable(self.queue)),
            (gettext("last error"), printable(self.error)),
            (gettext("worker"), printable(self.worker)),
            (gettext("since"), self.since and exact_time(self.since)),
            (gettext("until"), self.until and exact_time(self.until)),
            (gettext("run id"), printable(self.search)),
        ]
        return [(name, str(value)) for name, value in found if value]


def _has_id(term: str) -> Q:
    if short := _SHORT_ID.fullmatch(term):
        return Q(Exact(Right(Cast("run_id", TextField()), SHORT_ID_DIGITS), short[1].lower()))
    try:
        return Q(run_id=UUID(term))
    except ValueError:
        return Q(pk__in=[])


def _text(query: QueryDict, name: str) -> str:
    given = query.get(name, "").strip()
    if "\x00" in given:
        raise IncorrectLookupParameters
    return given


def _scope_key(given: str) -> str | None:
    if not given:
        return None
    scope_key = to_scope_key(given if given == TENANTLESS_ID else typed_tenant(given))
    if scope_key is None:
        raise IncorrectLookupParameters
    return scope_key


def _moment(query: QueryDict, name: str) -> datetime | None:
    given = _text(query, name)
    return parse_moment(given) if given else None


def parse_moment(text: str) -> datetime:
    """Read an ISO 8601 date or time; without an offset it is in the reader's time zone."""
    try:
        found = datetime.fromisoformat(text)
        found = found if timezone.is_aware(found) else timezone.make_aware(found)
        # The conversions overflow at the ends of the calendar.
        local = timezone.make_naive(found.astimezone(UTC))
    except (ValueError, OverflowError):
        raise IncorrectLookupParameters from None
    return found if settings.USE_TZ else local
