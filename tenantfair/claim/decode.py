"""Decodes a claim's rows into leases and poisoned runs. Both engines return the same columns."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import fields
from datetime import datetime
from functools import lru_cache, wraps
from operator import itemgetter
from typing import Any, Final, ParamSpec, TypeVar

from tenantfair.claim.records import Answer, Lease, Poisoned
from tenantfair.exceptions import ClaimUnavailable, SchemaMismatch

P = ParamSpec("P")
T = TypeVar("T")

# PostgreSQL's JSON text has no surrounding white space, so `json.loads` need not strip any.
_read: Final = json.JSONDecoder().raw_decode
_LEASE_COLUMNS: Final = [name for name in Lease._fields if name not in {"database", "progress"}]
_POISONED_COLUMNS: Final = [field.name for field in fields(Poisoned)]
_ORDER_COLUMNS: Final = ("visit_ordinal", "outcome_ordinal")
# `args` comes first, because an unreadable later field clears it.
_JSON_INDEXES: Final = [
    Lease._fields.index(name) for name in ("args", "kwargs", "state", "signals", "errors", "worker_ids")
]
_ARGS: Final = Lease._fields.index("args")
_DATABASE: Final = Lease._fields.index("database")
_PROGRESS: Final = Lease._fields.index("progress")


def known_shape(read: Callable[P, T]) -> Callable[P, T]:
    """Raise `SchemaMismatch` if the rows lack a column, as when another version's function answered."""

    @wraps(read)
    def reading(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return read(*args, **kwargs)
        except (KeyError, TypeError, ValueError) as error:
            raise another_shape(repr(error)) from error

    return reading


def another_shape(what: str) -> SchemaMismatch:
    """Return the error for a claim function whose result columns differ from the expected ones."""
    return SchemaMismatch(
        [f"a claim returned rows that this version cannot read ({what})"],
        "Run `manage.py migrate tenantfair` and restart the workers.",
    )


def rows_of_kind(answer: Answer, kind: str) -> list[dict[str, Any]]:
    """Return the rows of one kind as dictionaries. This is too slow for the outcome rows."""
    index = answer.columns.index("row_kind")
    return [dict(zip(answer.columns, row, strict=True)) for row in answer.rows if row[index] == kind]


def refuse_error_row(answer: Answer) -> None:
    """Raise `ClaimUnavailable` if the call was refused. Its only row is then an error row."""
    for row in rows_of_kind(answer, "error"):
        phase = "policy_cursor" if row["disposition"] == "policy_cursor" else None
        raise ClaimUnavailable(row["error_reason"], phase)


def was_contended(answer: Answer) -> bool:
    """Return whether another claim held the lock. The legacy engine does not report this."""
    return "contended" in answer.columns and answer.rows[0][answer.columns.index("contended")]


def without_zones(rows: Sequence[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """Return the rows with naive times in the session's zone, as Django does without USE_TZ."""
    return [tuple(v.replace(tzinfo=None) if isinstance(v, datetime) else v for v in row) for row in rows]


def decode_outcomes(answer: Answer) -> tuple[list[Lease], list[Poisoned]]:
    """Return the outcome rows as leases and poisoned runs, each in the order they were granted."""
    kind = answer.columns.index("row_kind")
    outcomes = [row for row in answer.rows if row[kind] == "outcome"]
    if not outcomes:
        return [], []
    token, order, lease, poisoned = _readers(tuple(answer.columns))
    outcomes.sort(key=order)
    return (
        [_lease(lease(row)) for row in outcomes if row[token] is not None],
        [
            Poisoned(**dict(zip(_POISONED_COLUMNS, poisoned(row), strict=True)))
            for row in outcomes
            if row[token] is None
        ],
    )


def split_off_aside(answer: Answer, leases: list[Lease]) -> tuple[list[Lease], Sequence[Lease]]:
    """Return the leases that stand, and those whose runs the claim has set aside."""
    flag, run_id = answer.columns.index("is_set_aside"), answer.columns.index("run_id")
    if not (aside := {row[run_id] for row in answer.rows if row[flag]}):
        return leases, ()
    return [each for each in leases if each.run_id not in aside], [
        each for each in leases if each.run_id in aside
    ]


def with_payloads(lease: Lease, payloads: dict[str, Any]) -> Lease:
    """Return the lease with the columns of claimed_payloads.sql."""
    whole = _lease([payloads.get(name, getattr(lease, name)) for name in _LEASE_COLUMNS])
    return whole._replace(database=lease.database, isolation=whole.isolation or payloads["isolation_alone"])


# A getter for some columns of a row.
_Reader = Callable[[tuple[Any, ...]], tuple[Any, ...]]


@lru_cache(maxsize=8)
def _readers(columns: tuple[str, ...]) -> tuple[int, _Reader, _Reader, _Reader]:
    """Return the index of the token, and getters for a row's order, its lease and its poisoned run."""
    indexes = {name: index for index, name in enumerate(columns)}
    order, lease, poisoned = (
        itemgetter(*(indexes[name] for name in names))
        for names in (_ORDER_COLUMNS, _LEASE_COLUMNS, _POISONED_COLUMNS)
    )
    return indexes["claim_token"], order, lease, poisoned


def _lease(columns: Sequence[Any]) -> Lease:
    """Return the lease with its JSON decoded.

    Raw SQL can store JSON that Python cannot read, such as a number of 5,000 digits. The claim is already
    committed, so such a run gets arguments that fit no task. It then fails without affecting the batch.
    """
    values = list(columns)
    values.insert(_DATABASE, None)
    values.insert(_PROGRESS, None)
    for index in _JSON_INDEXES:
        text = values[index]
        # Most of them are empty.
        if text == "[]":
            values[index] = []
        elif text == "{}":
            values[index] = {}
        elif text is not None:
            try:
                values[index], _ = _read(text)
            except (ValueError, RecursionError):
                values[index] = []
                values[_ARGS] = None
    return Lease._make(values)
