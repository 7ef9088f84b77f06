"""Pages of a table that may have millions of rows: no full count, no deep offset."""

from __future__ import annotations

from functools import cached_property
from math import ceil
from typing import Any, Final

from django.core.paginator import Paginator
from django.db import connections
from django.db.models import QuerySet
from django.utils.formats import number_format

from tenantfair.monitoring import Count


def number(count: Count | int) -> str:
    """Return a count with the reader's thousands separator, marked if it is a lower bound or an estimate."""
    digits = number_format(int(count), use_l10n=True, force_grouping=True)
    return str(count).replace(str(int(count)), digits)


def total(*counts: Count) -> Count:
    """Return the sum, which is exact only if every part is."""
    kind = next((count.kind for count in counts if not count.is_exact), None)
    return Count(sum(map(int, counts)), kind or "exact")


# How many rows the pages of one list reach. It bounds both the count and the offset of the last page.
DEPTH: Final = 2_000


class BoundedPaginator(Paginator):  # type: ignore[type-arg]  # not subscriptable at run time on Django 5.2
    """Counts and pages the first `DEPTH` rows of a queryset, in its own order.

    `count` is exact up to `DEPTH`. Where there are more rows and no filter, it is PostgreSQL's estimate. The
    order stays in the counting query, so that the index that pages the list counts it too.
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
        with connections[self.object_list.db].cursor() as cursor:
            cursor.execute(
                "SELECT reltuples::bigint FROM pg_class WHERE oid = %s::regclass",
                [self.object_list.model._meta.db_table],
            )
            found = int(cursor.fetchone()[0])
        return found if found > DEPTH else None

    @cached_property
    def reachable(self) -> int:
        """How many rows the pages hold together; `DEPTH + 1` is never exceeded."""
        return self.object_list.values("pk")[: DEPTH + 1].count()

    @property
    def is_capped(self) -> bool:
        """Whether there are more rows than the pages reach."""
        return self.reachable > DEPTH

    @cached_property
    def count(self) -> int:
        return self.estimate or min(self.reachable, DEPTH)

    @cached_property
    def num_pages(self) -> int:
        return max(1, ceil(min(self.count, DEPTH) / self.per_page))

    def page(self, number: int | str) -> Any:
        """Return one page; the last one ends at `DEPTH` even where `count` is larger."""
        number = self.validate_number(number)
        start = (number - 1) * self.per_page
        rows = self.object_list[start : min(start + self.per_page, DEPTH)]
        return self._get_page(rows, number, self)  # type: ignore[attr-defined]  # Django's documented hook
