"""Keeps bounded queries on their indexes when the table's statistics are out of date."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final, TypeVar

from django.db import connections, transaction
from django.db.models import BooleanField, F, Func, Model, QuerySet, Value
from django.db.models.sql.where import WhereNode

M = TypeVar("M", bound=Model)

_SWITCHES: Final = ("enable_seqscan", "enable_bitmapscan", "jit")
_READ: Final = "SELECT " + ", ".join(f"current_setting('{name}')" for name in _SWITCHES)
_SET: Final = "SELECT " + ", ".join(f"set_config('{name}', %s::text, true)" for name in _SWITCHES)


@contextmanager
def index_scans_only(alias: str) -> Iterator[None]:
    """Rule out sequential and bitmap scans in the block: they read every matching row despite a LIMIT."""
    with transaction.atomic(using=alias), connections[alias].cursor() as cursor:
        cursor.execute(_READ)
        before = cursor.fetchone()
        if set(before) == {"off"}:
            yield
            return
        cursor.execute(_SET, ["off"] * len(_SWITCHES))
        yield
        # The caller's transaction may go on. After an error the rollback restores the settings.
        cursor.execute(_SET, before)


@contextmanager
def without_sorts(alias: str) -> Iterator[None]:
    """Make queries in the block use the index that has their order. Use it inside `index_scans_only`."""
    with connections[alias].cursor() as cursor:
        cursor.execute("SELECT current_setting('enable_sort'), set_config('enable_sort', 'off', true)")
        before, _ = cursor.fetchone()
        yield
        cursor.execute("SELECT set_config('enable_sort', %s::text, true)", [before])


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
