"""Queries that each read one partial index of the run table, in its order."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from django.db.models import F, Lookup, Q, QuerySet
from django.db.models.functions import Now

from tenantfair.admin.run_filters import RunFilters
from tenantfair.models import Run
from tenantfair.models.runs import FAILED_AT, HAS_FAILED, TASK_PREFIX, TASK_PREFIX_LENGTH

NEWEST_FIRST: Final = ("-id",)
_BY_ID: Final = ("scope_key", "id")


@dataclass(frozen=True, kw_only=True, slots=True)
class Slice:
    """Rows that a partial index holds and an order that it has, for the domain and for a single scope."""

    rows: Q
    order: tuple[str, ...]
    scope_rows: Q
    scope_order: tuple[str, ...]

    def of(self, queryset: QuerySet[Run], scope_key: str | None) -> QuerySet[Run]:
        """Return the slice's rows of one scope, or of all, in index order."""
        if scope_key is None:
            return queryset.filter(self.rows).order_by(*self.order)
        ranged = self.scope_order[0].endswith("scope_key")
        scope = Q(scope_key__range=(scope_key, scope_key)) if ranged else Q(scope_key=scope_key)
        return queryset.filter(self.scope_rows, scope).order_by(*self.scope_order)


# Each condition spells out that of the index meant for it: tenantfair_run_due names the status and serves the
# domain, tenantfair_run_queued and tenantfair_run_ready do not and serve one scope.
_WAKES: Final = Q(wake_at__isnull=False)
_UNADMITTED: Final = Q(tenant_admitted_at__isnull=True)
_ADMITTED: Final = Q(tenant_admitted_at__isnull=False)
_DUE: Final = Q(wake_at__lte=Now())
_LATER: Final = Q(wake_at__gt=Now())
_CLAIM: Final = Q(claim_token__isnull=False)
_WAIT: Final = Q(status="waiting")
_POISON: Final = Q(poisoned_at__isnull=False)
_END: Final = Q(finished_at__isnull=False)

QUEUED: Final = Slice(
    rows=_WAKES & Q(status="running") & _DUE & _UNADMITTED,
    order=("wake_at", "id"),
    scope_rows=_WAKES & _DUE & _UNADMITTED,
    scope_order=("wake_at", "id"),
)
SCHEDULED: Final = Slice(
    rows=_WAKES & Q(status="running") & _LATER,
    order=("wake_at", "id"),
    scope_rows=_WAKES & _LATER & _UNADMITTED,
    scope_order=("wake_at", "id"),
)
READY: Final = Slice(
    rows=_WAKES & _DUE & _ADMITTED,
    order=("scope_key", "wake_at", "id"),
    scope_rows=_WAKES & _DUE & _ADMITTED,
    scope_order=("wake_at", "id"),
)
CLAIMED: Final = Slice(
    rows=_CLAIM,
    order=("scope_key", "claimed_at", "id"),
    scope_rows=_CLAIM,
    scope_order=("claimed_at", "id"),
)
# Ordered by id alone, a scope's runs could be planned as a walk over the whole primary key. So these name the
# scope or the status as a range of one value and order by it too, which only their own index can serve.
WAITING: Final = Slice(rows=_WAIT, order=_BY_ID, scope_rows=_WAIT, scope_order=_BY_ID)
POISONED: Final = Slice(rows=_POISON, order=_BY_ID, scope_rows=_POISON, scope_order=_BY_ID)
FINISHED: Final = Slice(
    rows=_END, order=("-finished_at", "-id"), scope_rows=_END, scope_order=("-scope_key", "-id")
)
FAILED, CANCELLED = (
    Slice(
        rows=Q(status=status),
        order=NEWEST_FIRST,
        scope_rows=Q(status__in=("failed", "cancelled"), status__range=(status, status)),
        scope_order=("-status", "-id"),
    )
    for status in ("failed", "cancelled")
)


class _OneOf(Lookup):
    """Equality, written so that the planner keeps the column in the ORDER BY and thus needs its index."""

    prepare_rhs = False

    def as_sql(self, compiler: Any, connection: Any) -> tuple[str, Any]:
        column, params = self.process_lhs(compiler, connection)
        return f"{column} = ANY(ARRAY[%s::text])", (*params, self.rhs)


def failures(queryset: QuerySet[Run], filters: RunFilters) -> QuerySet[Run]:
    """Return the failed and poisoned runs in the filters' time, of their tenant or else their task."""
    rows = queryset.alias(failed_at=FAILED_AT).filter(HAS_FAILED)
    if filters.since:
        rows = rows.filter(Q(failed_at__gte=filters.since))
    if filters.until:
        rows = rows.filter(Q(failed_at__lt=filters.until))
    order = (FAILED_AT.desc(), "-id")
    if filters.scope_key is not None:
        return rows.filter(_OneOf(F("scope_key"), filters.scope_key)).order_by("-scope_key", *order)
    if filters.task:
        prefix = _OneOf(TASK_PREFIX, filters.task[:TASK_PREFIX_LENGTH])
        return rows.filter(prefix).order_by(TASK_PREFIX.desc(), *order)
    return rows.order_by(*order)
