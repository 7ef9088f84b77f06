"""Django's change list for runs, on the bounded selection of `run_list`."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from django.http import HttpRequest

from tenantfair.admin import run_bulk, run_filters, run_list
from tenantfair.admin.paginator import DEPTH
from tenantfair.admin.run_errors import with_last_error
from tenantfair.admin.run_sidebar import OLDER
from tenantfair.admin.shown import DatabaseChangeList, shown_database
from tenantfair.db.plans import index_scans_only


class RunChangeList(DatabaseChangeList):
    """A page of runs, with a word about what the list leaves out."""

    model_admin: Any

    def __init__(self, request: HttpRequest, *args: Any, **kwargs: Any) -> None:
        self.filters = run_filters.RunFilters.parse(request.GET)
        with index_scans_only(shown_database()):
            super().__init__(request, *args, **kwargs)
            len(self.result_list)  # Fetches the rows now, and not in the template.

    def get_filters(self, request: HttpRequest) -> Any:
        # A host's `list_filter` may lack our filters, and `state` must never reach the column of that name.
        specs, has_specs, lookups, *rest = super().get_filters(request)
        others = {name: value for name, value in lookups.items() if name not in run_filters.PARAMETERS}
        return specs, has_specs, others, *rest

    def get_queryset(self, request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        # Django calls this again for an action.
        if not hasattr(self, "selection"):
            self.selection = run_list.select(self.root_queryset, self.filters)
            with_message = self.model_admin.has_payload_permission(request)
            self.root_queryset = with_last_error(self.selection.rows, with_message=with_message)
        return super().get_queryset(request, *args, **kwargs)

    def get_ordering(self, request: HttpRequest, queryset: Any) -> list[Any]:
        if self.filters.conditions():
            return list(self.selection.order)
        return list(super().get_ordering(request, queryset))

    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        may_match = self.result_count or self.selection.is_partial
        self.tools = run_bulk.tools(self.model_admin, request, self.filters) if may_match else []
        self.depth = DEPTH if self.paginator.is_capped else None
        self.older = ""
        if self.depth and self.paginator.num_pages == self.page_num:
            # Rows that were counted may be gone by now.
            for oldest in list(self.result_list)[-1:]:
                self.older = self._older_than(oldest)

    def _older_than(self, run: Any) -> str:
        if self.selection.continues_by == "id":
            return self.get_query_string({OLDER: run.pk})
        if self.selection.continues_by == "time":
            # Runs that failed at the same instant are shown again rather than skipped.
            until = (run.finished_at or run.poisoned_at) + timedelta(microseconds=1)
            return self.get_query_string({run_filters.UNTIL: until.isoformat()})
        return ""
