"""The start of a run's arguments, for the list. The database cuts them, so that no payload is loaded."""

from __future__ import annotations

import json
from typing import Final

from django.db.models import Case, Func, IntegerField, QuerySet, TextField, Value, When
from django.db.models.functions import Cast, Left
from django.db.models.lookups import GreaterThan

from tenantfair import frameworks
from tenantfair.core.display import printable
from tenantfair.models import Run

LONGEST_EXCERPT: Final = 100
# Another framework can decode only whole values, and it may hide a part of them.
_LONGEST_ENCODED: Final = 4_000
# To cut a value, PostgreSQL reads all of it. It knows the stored size without that.
_MOST_BYTES: Final = 32_768
_CUT: Final = "…"


def with_arguments(runs: QuerySet[Run]) -> QuerySet[Run]:
    """Annotate what `excerpt()` needs."""
    foreign = (When(task_path__startswith=f"{name}:", then=_LONGEST_ENCODED) for name in frameworks.enabled())
    length = Case(*foreign, default=LONGEST_EXCERPT + 1)

    def start(column: str) -> Case:
        is_large = GreaterThan(
            Func(column, function="pg_column_size", output_field=IntegerField()), _MOST_BYTES
        )
        text = Left(Cast(column, TextField()), length)
        return Case(When(is_large, then=Value(_CUT)), default=text, output_field=TextField())

    return runs.annotate(args_start=start("args"), kwargs_start=start("kwargs"))


def excerpt(run: Run) -> str:
    """Return the start of the arguments on one line; empty if there are none, or they were not read."""
    parts = [vars(run).get(name) for name in ("args_start", "kwargs_start")]
    if all(parts) and (framework := frameworks.owner(run.task_path)):
        try:
            decoded = framework.shown_arguments(*(json.loads(str(part)) for part in parts))
        except (ValueError, RecursionError):
            return _CUT
        parts = [each if isinstance(each, str) else json.dumps(each, ensure_ascii=False) for each in decoded]
    text = " ".join(part for part in parts if part and part not in {"null", "[]", "{}", "()"})
    return printable(text[:LONGEST_EXCERPT]) + _CUT * (len(text) > LONGEST_EXCERPT)
