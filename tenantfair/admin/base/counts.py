"""Counts and pagination that read a bounded number of rows, however large the table is."""

from __future__ import annotations

from functools import cached_property
from math import ceil
from typing import Any, Final

from django.core.paginator import Paginator
from django.db.models import QuerySet
from django.utils.formats import number_format

from tenantfair.db import Database
from tenantfair.monitoring import Count, Figures
from tenantfair.monitoring.backlog import Column, DueRuns, read_backlog

# How many rows the pages of one list reach. It bounds both the count and the offset of the last page.
DEPTH: Final = 2_000


def bounded_count(value: int, *, is_exact: bool) -> Count:
    """Return `value` as an exact count, or as a lower bound if the counting was cut short."""
    return Count(value, "exact" if is_exact else "at_least")


def count_up_to(queryset: QuerySet[Any], limit: int) -> Count:
    """Count at most `limit` rows. A count that reaches the limit is a lower bound.

    The query keeps its order, so that the index that serves the order also serves the count.
    """
    value = queryset.values("pk")[:limit].count()
    return bounded_count(value, is_exact=value < limit)


def number(count: Count | int) -> str:
    """Return a count with the reader's thousands separator, marked if it is a lower bound or an estimate."""
    digits = number_format(int(count), use_l10n=True, force_grouping=True)
    return str(count).replace(str(int(count)), digits)


def less(count: Count, runs: int) -> Count:
    return Count(max(count.value - runs, 0), count.kind)


class _Marked(int):
    """A number of rows that Django's templates print with its mark, where they don't localize it."""

    bound: Count

    def __str__(self) -> str:
        return number(self.bound)


def total(*counts: Count) -> Count:
    """Return the sum, which is exact only if every part is."""
    kind = next((count.kind for count in counts if not count.is_exact), None)
    return Count(sum(map(int, counts)), kind or "exact")


class BoundedPaginator(Paginator):  # type: ignore[type-arg]  # not subscriptable at run time on Django 5.2
    """Counts and pages the first `DEPTH` rows of a queryset, in its own order.

    `count` is exact up to `DEPTH`. For a longer list it is a lower bound, or without a filter an estimate.
    """

    object_list: QuerySet[Any]

    @cached_property
    def estimate(self) -> int | None:
        """The planner's estimate of the table's size, or None for a filtered or short list.

        After many rows were deleted or added, the estimate is wrong until the next ANALYZE.
        """
        query = self.object_list.query
        if not self.is_capped or query.where or query.is_sliced or query.combinator:
            return None
        rows: int = Database(self.object_list.db).value(
            "estimate_rows", [self.object_list.model._meta.db_table]
        )
        return rows if rows > DEPTH else None

    @cached_property
    def reachable(self) -> Count:
        """The number of rows, counted to one more than the pages hold."""
        return count_up_to(self.object_list, DEPTH + 1)

    @property
    def is_capped(self) -> bool:
        """Whether there are more rows than the pages reach."""
        return not self.reachable.is_exact

    @cached_property
    def count(self) -> int:
        if not self.is_capped:
            return self.reachable.value
        marked = _Marked(self.estimate or DEPTH)
        marked.bound = Count(int(marked), "surveyed" if self.estimate else "at_least")
        return marked

    @cached_property
    def num_pages(self) -> int:
        return max(1, ceil(min(self.count, DEPTH) / self.per_page))

    def page(self, number: int | str) -> Any:
        """Return one page; the last one ends at `DEPTH` even where `count` is larger."""
        number = self.validate_number(number)
        start = (number - 1) * self.per_page
        rows = self.object_list[start : min(start + self.per_page, DEPTH)]
        return self._get_page(rows, number, self)  # type: ignore[attr-defined]  # Django's documented hook


def surveyed_due(by: Column, using: str) -> dict[str, DueRuns]:
    """Return the workers' last count of the due runs by task or queue, if the role may read it."""
    figures = Figures(using)
    return read_backlog(using).groups(by, figures.now) if "tenantfair_survey" in figures.readable else {}
