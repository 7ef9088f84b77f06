"""Finds runs by what people type: the end of an id, a short name, or words from anywhere in a run."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from typing import Any, Final
from uuid import UUID

from django.db.models import BooleanField, Case, F, Func, IntegerField, Q, TextField, Value, When
from django.db.models.fields.json import KeyTextTransform, KeyTransform
from django.db.models.functions import Cast, Collate, Right
from django.db.models.lookups import Exact, GreaterThan

from tenantfair import frameworks
from tenantfair.core.task_paths import present_path, task_paths
from tenantfair.db import Database, plans
from tenantfair.models import Batch, Run
from tenantfair.runs.states import SLICES, UNFINISHED, ids_in_states

# People see the end of an id, because it begins with a timestamp that neighbouring runs share.
SHORT_ID_DIGITS: Final = 8
_SHORT_ID: Final = re.compile(rf"\s*(?:…|\.\.\.)?([0-9a-fA-F]{{{SHORT_ID_DIGITS}}})\s*")
# A short id is looked for among this many finished runs, and as many batches.
LATEST: Final = 5_000
# The end of a traceback has the error's message. More of it would match the names in its frames.
_MESSAGE_CHARACTERS: Final = 300
_LARGEST_ARGUMENTS: Final = 2_048

LAST_ERROR: Final = KeyTransform("-1", "errors")
ERROR_CLASS: Final = Cast(KeyTextTransform("exception_class_path", LAST_ERROR), TextField())
TRACEBACK: Final = Cast(KeyTextTransform("traceback", LAST_ERROR), TextField())


def _stored_size(column: str) -> Func:
    return Func(column, function="pg_column_size", output_field=IntegerField())


# Such arguments are not searched. PostgreSQL knows their stored size without reading them.
HAS_LARGE_ARGUMENTS: Final = Q(GreaterThan(_stored_size("args") + _stored_size("kwargs"), _LARGEST_ARGUMENTS))


def short_id_in(text: str) -> str | None:
    """Return the digits if `text` is the end of an id as the admin shows it, else None."""
    found = _SHORT_ID.fullmatch(text)
    return found[1].lower() if found else None


def _ends_in(column: str, digits: str) -> Q:
    return Q(Exact(Right(Cast(column, TextField()), SHORT_ID_DIGITS), digits))


def ids_ending_in(digits: str, database: Database) -> list[UUID]:
    """Return the matching ids of all unfinished runs and the latest finished ones, else of new batches."""
    runs, matches = Run.objects.using(database.alias), _ends_in("run_id", digits)
    unfinished = ids_in_states(runs.filter(matches), UNFINISHED)
    with plans.index_scans_only(database.alias):
        finished = list(SLICES["completed"].of(runs, None).values_list("run_id", flat=True)[:LATEST])
        found = [*runs.filter(pk__in=unfinished).values_list("run_id", flat=True)]
        found += [run_id for run_id in finished if run_id.hex.endswith(digits)]
        if found or not database.value("has_batches"):
            return sorted(set(found))
        batches = Batch.objects.using(database.alias).order_by("-enqueued_at", "-batch_id")
        return [pk for pk in batches.values_list("pk", flat=True)[:LATEST] if pk.hex.endswith(digits)]


def short_name(path: str) -> str:
    """Return the last part of the path of a task or a class."""
    return frameworks.task_name(path).rpartition(".")[2]


def is_short(name: str) -> bool:
    """Return whether `name` is only the last part of a path."""
    return name == short_name(name)


def is_task(name: str) -> Q:
    """Return the condition that a run's task has this path, name or short name."""
    whole = Q(task_path__in=task_paths(name))
    return whole | Q(task_path__endswith=f".{name}") if is_short(name) else whole


def paths_named(name: str, stored: Iterable[str]) -> set[str]:
    """Return those of `stored` that `is_task(name)` selects, as they are or by their task's present path.

    It never imports `name`, which anybody with a right to see runs can type.
    """
    whole = task_paths(name)

    def fits(path: str) -> bool:
        return path in whole or (is_short(name) and path.endswith(f".{name}"))

    return {path for path in set(stored) if fits(path) or fits(present_path(path))}


def has_words(text: str, *, in_payload: bool) -> Q:
    """Return the condition that each word is in a run's task, tenant or last error, or ends its id.

    With `in_payload`, the error's message, the arguments and the serial key count too. Case does not. No
    index helps, so apply it to a bounded number of rows.
    """
    parts: list[Any] = [F("task_path"), F("scope_key"), ERROR_CLASS]
    if in_payload:
        parts += [Right(TRACEBACK, _MESSAGE_CHARACTERS), _arguments(), F("serial_key")]
    joined = Func(Value(" "), *parts, function="concat_ws", output_field=TextField())
    # Tenant ids have the collation "C", in which only ASCII has a case.
    searched, words = Collate(joined, "default"), text.split()
    condition = _contains_all(searched, words)
    # JSON may store a word with escapes.
    if in_payload and (escaped := [json.dumps(word)[1:-1] for word in words]) != words:
        condition |= _contains_all(searched, escaped)
    digits = short_id_in(text)
    return condition if digits is None else condition | _ends_in("run_id", digits)


def _arguments() -> Case:
    own = Func(Value(" "), "args", "kwargs", function="concat_ws")
    foreign = [
        When(task_path__startswith=f"{name}:", then=text)
        for name, framework in frameworks.enabled().items()
        if (text := framework.searched_arguments()) is not None
    ]
    return Case(When(HAS_LARGE_ARGUMENTS, then=None), *foreign, default=own, output_field=TextField())


def _contains_all(text: Func, words: Sequence[str]) -> Q:
    patterns = ["%" + re.sub(r"[\\%_]", r"\\\g<0>", word) + "%" for word in words]
    # One comparison, so that the text is built once for all words.
    each = Func(Value(patterns), template="ALL(%(expressions)s::text[])")
    return Q(
        Func(text, each, template="(%(expressions)s)", arg_joiner=" ILIKE ", output_field=BooleanField())
    )
