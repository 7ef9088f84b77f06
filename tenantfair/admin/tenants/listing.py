"""The list of tenants: the figures of one page, its order, and the filters."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, Literal

from django.contrib import admin
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ORDER_VAR
from django.db.models import QuerySet
from django.http import HttpRequest
from django.utils.timezone import now
from django.utils.translation import gettext_lazy

from tenantfair import monitoring, policy
from tenantfair.admin.base.access import Access, unless_denied
from tenantfair.admin.base.causes import causes
from tenantfair.admin.base.counts import DEPTH, bounded_count
from tenantfair.admin.base.databases import DatabaseChangeList, current_alias
from tenantfair.admin.base.links import Links, quoted_id
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Partition
from tenantfair.monitoring import Count, TenantLoad
from tenantfair.monitoring.figures import LIVE_ROWS
from tenantfair.monitoring.loads import Measure
from tenantfair.monitoring.retries import NONE_APART, read_apart
from tenantfair.policy import Inspection, queue_pauses
from tenantfair.policy.inspection import COUNT_LIMIT

# The sortable columns. Django sees them as ordered by the key; `PartitionChangeList` replaces that order.
MEASURES: Final[dict[str, Measure]] = {"running": "running", "backlog": "backlog", "oldest_wait": "wait"}


def attach_inspections(partitions: Iterable[Partition]) -> None:
    """Give every partition its caps and counts, all from one statement."""
    keys = (partition.scope_key for partition in partitions)
    inspections = policy.inspect_many(keys, count_limit=COUNT_LIMIT, using=current_alias())
    for partition in partitions:
        vars(partition)["inspection"] = inspections[partition.scope_key]


def inspection_of(partition: Partition) -> Inspection:
    inspection: Inspection = vars(partition)["inspection"]
    return inspection


def _attach_figures(partitions: Iterable[Partition], access: Access) -> None:
    """Give every tenant its inspection, its load, the cause of its wait and the links for this user."""
    attach_inspections(partitions)
    among = Partition.objects.filter(pk__in=[partition.scope_key for partition in partitions])
    loads = {}
    with unless_denied(access.using):
        loads = {load.scope_key: load for load in monitoring.read(among=among, using=access.using).tenants}
    links = Links(access)
    apart = read_apart([partition.scope_key for partition in partitions], using=access.using)
    named = causes(wait for load in loads.values() if (wait := load.main_wait))
    cause = {wait.scope_key: cell for wait, cell in named.items()}
    for partition in partitions:
        key = partition.scope_key
        vars(partition)["cause"] = cause.get(key)
        vars(partition).update(load=loads.get(key), apart=apart.get(key, NONE_APART), links=links)


def load_of(partition: Partition) -> TenantLoad | None:
    """Return the load of a listed tenant; None without unfinished runs, or if it could not be read."""
    return vars(partition).get("load")


def backlog_of(inspection: Inspection) -> Count:
    """Return the number of runs that are due and have not started."""
    return bounded_count(inspection.queued + inspection.admitted_ready, is_exact=inspection.queued_is_exact)


def full_scopes() -> dict[str, bool]:
    """Return the scopes at or over their cap, the fullest first, each with whether it is over the cap.

    There is no limit, because callers filter the result by permission and search. The number of admitted runs
    bounds its length.
    """
    alias = current_alias()
    with index_scans_only(alias):
        return dict(Database(alias).rows("scopes_by_load"))


class PartitionChangeList(DatabaseChangeList):
    """A page of tenants with their figures and the domain's default. It sorts by one measure at a time."""

    measure: Measure | None = None

    def __init__(self, request: HttpRequest, *args: Any, **kwargs: Any) -> None:
        # One snapshot, so that a tenant's counts and its cause agree.
        with Database(current_alias()).snapshot(), index_scans_only(current_alias()):
            super().__init__(request, *args, **kwargs)

    def get_ordering_field_columns(self) -> dict[int, Literal["desc", "asc"]]:
        chosen = super().get_ordering_field_columns() if ORDER_VAR in self.params else {}
        return dict(list(chosen.items())[:1])

    def get_queryset(self, request: HttpRequest, exclude_parameters: Any = None) -> QuerySet[Partition]:
        tenants: QuerySet[Partition] = super().get_queryset(request, exclude_parameters)
        for position, direction in self.get_ordering_field_columns().items():
            self.measure = MEASURES.get(str(dict(enumerate(self.list_display)).get(position)))
            if self.measure is not None:
                with unless_denied(tenants.db):
                    # The first click asks for an ascending rank, which puts the highest value first.
                    is_highest_first = direction == "asc"
                    return monitoring.order_tenants(
                        tenants, self.measure, descending=is_highest_first, using=tenants.db
                    )
        return tenants

    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        access = Access(self.model_admin.admin_site, request)
        _attach_figures(self.result_list, access)
        self.default = policy.get_default(using=access.using)
        self.is_cut_short = self.measure is not None and self.result_count >= LIVE_ROWS

    def url_for_result(self, result: Any) -> str:
        page: Any = self.model_admin
        return str(page.url("change", quoted_id(result.scope_key)))


class LoadFilter(admin.SimpleListFilter):
    """Filters tenants by their load. No choice counts queued runs, whose number is unbounded."""

    title = gettext_lazy("load")
    parameter_name = "load"

    def lookups(self, request: HttpRequest, model_admin: Any) -> list[tuple[str, Any]]:
        return [
            ("unfinished", gettext_lazy("with unfinished runs")),
            ("full", gettext_lazy("at or over the cap")),
            ("debt", gettext_lazy("over the cap")),
            ("paused", gettext_lazy("paused")),
        ]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Partition]) -> QuerySet[Partition]:
        match self.value():
            case None:
                return queryset
            case "unfinished":
                return queryset.filter(schedule__in_ring=True)
            case "full":
                return queryset.filter(pk__in=list(full_scopes()))
            case "debt":
                in_debt = [scope_key for scope_key, debt in full_scopes().items() if debt]
                return queryset.filter(pk__in=in_debt)
            case "paused":
                in_queues = queue_pauses.long_ones(queryset, now(), limit=DEPTH + 1)
                if not in_queues:
                    return queryset.filter(paused=True)
                # As one list of keys, because an OR would make the database walk through all tenants.
                whole = queryset.filter(paused=True).order_by("pk").values_list("pk", flat=True)
                return queryset.filter(pk__in=[*in_queues, *whole[: DEPTH + 1]])
            case _:
                raise IncorrectLookupParameters


class CapFilter(admin.SimpleListFilter):
    title = gettext_lazy("cap")
    parameter_name = "cap"

    def lookups(self, request: HttpRequest, model_admin: Any) -> list[tuple[str, Any]]:
        return [("override", gettext_lazy("overridden")), ("default", gettext_lazy("default"))]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Partition]) -> QuerySet[Partition]:
        if self.value() is None:
            return queryset
        if self.value() not in {"override", "default"}:
            raise IncorrectLookupParameters
        return queryset.filter(max_active__isnull=self.value() == "default")
