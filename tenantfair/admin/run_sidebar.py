"""The filters beside a list of runs. They only build addresses; `run_list` selects the runs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, ClassVar, Final

from django.contrib import admin
from django.contrib.admin.views.main import PAGE_VAR
from django.db.models import QuerySet
from django.http import HttpRequest
from django.utils import timezone
from django.utils.translation import gettext_lazy as _

from tenantfair.admin import run_filters
from tenantfair.admin.object_ids import TENANTLESS_ID, TENANTLESS_LABEL, scope_label, to_object_id
from tenantfair.admin.run_filters import PERIOD, SINCE, UNTIL
from tenantfair.core.display import printable
from tenantfair.models import Run

OLDER: Final = "id__lt"
MOST_SUGGESTIONS: Final = 6


class _Filter(admin.ListFilter):
    """A list of links that each set one parameter."""

    # Themes expect every filter to have a field path or a parameter name.
    parameter_name: ClassVar[str]
    # The parameters that a link removes besides.
    replaces: ClassVar[tuple[str, ...]] = ()

    def __init__(self, request: HttpRequest, params: dict[str, Any], model: Any, model_admin: Any) -> None:
        super().__init__(request, params, model, model_admin)
        self.query = request.GET
        for name in self.expected_parameters():
            params.pop(str(name), None)

    def has_output(self) -> bool:
        return True

    def expected_parameters(self) -> list[str | None]:
        return [self.parameter_name, *self.replaces]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Run]) -> QuerySet[Run]:
        return queryset

    def labels(self, changelist: Any) -> dict[str, Any]:
        """Return the label of each value that is offered."""
        raise NotImplementedError

    def choices(self, changelist: Any) -> Iterator[Any]:
        own = [self.parameter_name, *self.replaces]
        # The fields that a form must send to keep the other filters.
        self.others = [pair for pair in changelist.params.items() if pair[0] not in {*own, PAGE_VAR, OLDER}]
        cleared = dict.fromkeys([*own, OLDER])
        yield {
            "selected": not any(self.query.get(name) for name in own),
            "query_string": changelist.get_query_string(cleared),
            "display": _("All"),
        }
        for value, label in self.labels(changelist).items():
            yield {
                "selected": self.query.get(self.parameter_name) == value,
                "query_string": changelist.get_query_string({**cleared, self.parameter_name: value}),
                "display": label,
            }


class StateFilter(_Filter):
    """One state, or a group of states."""

    title = _("state")
    parameter_name = run_filters.STATE

    def __init__(self, request: HttpRequest, *args: Any) -> None:
        super().__init__(request, *args)
        # django-jazzmin shows this filter as a field of its search form, and must not add a hidden one too.
        self.used_parameters = {key: value for key, value in self.query.items() if key == self.parameter_name}

    def labels(self, changelist: Any) -> dict[str, Any]:
        return dict(run_filters.STATE_CHOICES)


class TimeFilter(_Filter):
    """The last hour, the last day, or a range."""

    title = _("time")
    parameter_name = PERIOD
    replaces = (SINCE, UNTIL)
    template = "tenantfair/admin/time_filter.html"

    def labels(self, changelist: Any) -> dict[str, Any]:
        return dict(run_filters.PERIOD_LABELS)

    def ends(self) -> Iterator[tuple[str, Any, str]]:
        """Yield the name, label and local time of each end of the range."""
        for name, label in ((SINCE, _("From")), (UNTIL, _("To"))):
            given = self.query.get(name, "").strip()
            when = run_filters.parse_moment(given) if given else None
            local = timezone.make_naive(when) if when and timezone.is_aware(when) else when
            yield name, label, local.isoformat(timespec="seconds") if local else ""


class _TextFilter(_Filter):
    """A value that is typed, or chosen from those of the runs on the page: that needs no further query."""

    template = "tenantfair/admin/text_filter.html"
    attribute: ClassVar[str]
    placeholder: ClassVar[Any]

    @property
    def typed(self) -> str:
        """The value of the text field."""
        return self.query.get(self.parameter_name, "")

    def values(self, changelist: Any) -> list[str]:
        """Return the first few values among the runs on the page."""
        found = dict.fromkeys(getattr(run, self.attribute) for run in changelist.result_list)
        return sorted([value for value in found if value][:MOST_SUGGESTIONS])

    def labels(self, changelist: Any) -> dict[str, Any]:
        return {value: printable(value) for value in self.values(changelist)}


class ScopeFilter(_TextFilter):
    """One tenant."""

    title = _("tenant")
    parameter_name = run_filters.SCOPE
    attribute = "scope_key"
    placeholder = _("The whole tenant id")

    @property
    def typed(self) -> str:
        return "" if super().typed == TENANTLESS_ID else super().typed

    def labels(self, changelist: Any) -> dict[str, Any]:
        keys = self.values(changelist)
        return {**{to_object_id(key): scope_label(key) for key in keys}, TENANTLESS_ID: TENANTLESS_LABEL}


class TaskFilter(_TextFilter):
    """One task."""

    title = _("task")
    parameter_name = run_filters.TASK
    attribute = "task_path"
    placeholder = _("The whole dotted path")


class ErrorFilter(_TextFilter):
    """One class of the last error."""

    title = _("last error")
    parameter_name = run_filters.ERROR
    attribute = "error_class"
    placeholder = _("The whole dotted path")


class QueueFilter(_TextFilter):
    """One queue."""

    title = _("queue")
    parameter_name = run_filters.QUEUE
    attribute = "queue_name"
    placeholder = _("The name of the queue")


class WorkerFilter(_TextFilter):
    """The runs that one worker runs now."""

    title = _("worker")
    parameter_name = run_filters.WORKER
    attribute = "claimed_by"
    placeholder = _("The name of the worker")


FILTERS: Final = (StateFilter, TimeFilter, TaskFilter, ScopeFilter, ErrorFilter, QueueFilter, WorkerFilter)
