"""Keeps bounded queries on their indexes when the table's statistics are out of date."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any, TypeVar

from django.db import transaction
from django.db.models import BooleanField, F, Func, Lookup, Model, QuerySet, Value
from django.db.models.sql.where import WhereNode

from tenantfair.db.database import Database

M = TypeVar("M", bound=Model)


@contextmanager
def index_scans_only(alias: str) -> Iterator[None]:
    """Rule out sequential and bitmap scans in the block: they read every matching row despite a LIMIT."""
    with transaction.atomic(using=alias), _switched_off(alias, "enable_seqscan", "enable_bitmapscan", "jit"):
        yield


def without_sorts(alias: str) -> AbstractContextManager[None]:
    """Make queries in the block use the index that has their order. Use it inside `index_scans_only`."""
    return _switched_off(alias, "enable_sort")


@contextmanager
def _switched_off(alias: str, *names: str) -> Iterator[None]:
    off = dict.fromkeys(names, "off")
    before = _swap(alias, off)
    yield
    # The caller's transaction may go on. After an error the rollback restores the settings.
    if before != off:
        _swap(alias, before)


def _swap(alias: str, settings: Mapping[str, str]) -> dict[str, str]:
    rows = Database(alias).rows("swap_settings", {"names": list(settings), "values": list(settings.values())})
    return {name: before for name, before, _ in rows}


class OneOf(Lookup):
    """Equality that the planner cannot use to drop the column from ORDER BY, so it needs the index on it."""

    prepare_rhs = False

    def as_sql(self, compiler: Any, connection: Any) -> tuple[str, Any]:
        column, params = self.process_lhs(compiler, connection)
        return f"{column} = ANY(ARRAY[%s::text])", (*params, self.rhs)


def pk_in(keys: Iterable[int]) -> Func:
    """Return `pk__in=keys` as one array parameter, which Django compiles far faster than a long list."""
    array = Func(Value(f"{{{','.join(map(str, keys))}}}"), template="ANY(%(expressions)s::bigint[])")
    return Func(F("pk"), array, template="%(expressions)s", arg_joiner=" = ", output_field=BooleanField())


def without_indexes(queryset: QuerySet[M]) -> QuerySet[M]:
    """Return a filtered queryset with its conditions hidden from the planner, for rechecking known rows.

    Only filters that are added later can use an index. With stale statistics, PostgreSQL might otherwise scan
    a partial index for each batch, dead entries included. DISTINCT is dropped, so that rows can be locked.
    """
    hidden = queryset.all()
    condition, hidden.query.where = hidden.query.where, WhereNode()
    hidden.query.where.add(
        Func(condition, template="COALESCE(%(expressions)s, false)", output_field=BooleanField()), "AND"
    )
    hidden.query.distinct = False
    return hidden
