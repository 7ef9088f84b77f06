"""The list of partitions: one page of scopes, counted by one statement, and the filter by load."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from django.contrib import admin
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ChangeList
from django.db import connections
from django.db.models import QuerySet
from django.http import HttpRequest
from django.utils.formats import localize
from django.utils.translation import gettext_lazy as _

from tenantfair import policy
from tenantfair.admin.object_ids import quoted_id
from tenantfair.conf import get_settings
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Partition
from tenantfair.policy import Inspection
from tenantfair.policy.inspection import COUNT_LIMIT
from tenantfair.sql import load


def attach_inspections(partitions: Iterable[Partition]) -> None:
    """Give every partition its caps and counts, all from one statement."""
    found = policy.inspect_many((one.scope_key for one in partitions), count_limit=COUNT_LIMIT)
    for partition in partitions:
        vars(partition)["inspection"] = found[partition.scope_key]


def inspection_of(partition: Partition) -> Inspection:
    """Return what `attach_inspections` gave this partition."""
    inspection: Inspection = vars(partition)["inspection"]
    return inspection


def queued_text(found: Inspection) -> str:
    """Return the number of queued runs, with a plus sign where it is a lower bound."""
    return localize(found.queued) + ("" if found.queued_is_exact else "+")


def full_scopes() -> dict[str, bool]:
    """Return the scopes at or over their cap, most over it first, each with whether it is in debt.

    There is no limit, because callers filter the result by permission and search. The number of admitted runs
    bounds its length.
    """
    alias = get_settings().database
    with index_scans_only(alias), connections[alias].cursor() as cursor:
        cursor.execute(load("scopes_by_load"))
        return dict(cursor.fetchall())


class PartitionChangeList(ChangeList):
    """A page of partitions with their inspections and the domain's default."""

    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        attach_inspections(self.result_list)
        self.default = policy.get_default()

    def url_for_result(self, result: Any) -> str:
        page: Any = self.model_admin
        return str(page.url("change", quoted_id(result.scope_key)))


class LoadFilter(admin.SimpleListFilter):
    """Scopes by how full they are; none of the choices counts runs that are not admitted."""

    title = _("load")
    parameter_name = "load"

    def lookups(self, request: HttpRequest, model_admin: Any) -> list[tuple[str, Any]]:
        return [
            ("unfinished", _("with unfinished runs")),
            ("full", _("at or over the cap")),
            ("debt", _("over the cap")),
            ("paused", _("paused")),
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
                return queryset.filter(paused=True)
            case _:
                raise IncorrectLookupParameters


class CapFilter(admin.SimpleListFilter):
    """Scopes by where their cap comes from."""

    title = _("cap")
    parameter_name = "cap"

    def lookups(self, request: HttpRequest, model_admin: Any) -> list[tuple[str, Any]]:
        return [("override", _("overridden")), ("default", _("default"))]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Partition]) -> QuerySet[Partition]:
        if self.value() is None:
            return queryset
        if self.value() not in {"override", "default"}:
            raise IncorrectLookupParameters
        return queryset.filter(max_active__isnull=self.value() == "default")
