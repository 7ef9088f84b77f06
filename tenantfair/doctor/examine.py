"""Examines a domain in one consistent snapshot, without locking or writing."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Any, Final

from django.db import connections, transaction

from tenantfair import schema
from tenantfair.conf import get_settings
from tenantfair.doctor.bodies import changed_functions
from tenantfair.doctor.kinds import UNCLAIMABLE
from tenantfair.doctor.placement import misplaced_tenants, resident_tenants
from tenantfair.doctor.report import EXAMPLES, Report, collect
from tenantfair.doctor.tasks import named_tasks, unknown_tasks
from tenantfair.sql import load

# Prefixes of the schema problems that make the rows impossible to query.
_HOPELESS: Final = ("column ", "table ", "found ")
_STATEMENTS: Final = ("doctor_runs", "doctor_scopes", "doctor_moves", "doctor_policy", "doctor_sessions")

Found = tuple[str, int, Sequence[str]]


@dataclass(frozen=True, kw_only=True, slots=True)
class Limits:
    """How long a state may last before it is a finding: seconds, or for expired claims a number of leases."""

    stalled_after: float = 60.0
    locked_after: float = 5.0
    snapshot_after: float = 600.0
    leases: float = 3.0


def examine(using: str | None = None, limits: Limits | None = None) -> Report:
    """Return everything that is wrong with the domain.

    Reads all the app's tables, finished runs included, in its own REPEATABLE READ READ ONLY transaction. Then
    imports the tasks of the unfinished runs. Raises `RuntimeError` inside another transaction.
    """
    alias = using or get_settings().database
    if connections[alias].vendor != "postgresql":
        return Report(
            database=alias, taken_at=None, findings=collect(_in_kind("schema", schema.problems(alias)))
        )
    with _snapshot(alias) as taken_at:
        # A report shows only the first examples, and a missing table says more than its migrations.
        problems = sorted(schema.problems(alias), key=lambda problem: not problem.startswith("table "))
        found = [*_in_kind("schema", problems), *_in_kind("function_body", [*changed_functions(alias)])]
        pairs, tenants = [], []
        if not any(problem.startswith(_HOPELESS) for problem in problems):
            for name in ("doctor_shape", "doctor_creators", "doctor_recording"):
                found += _rows(alias, load(name), {})
            parameters = {"most": EXAMPLES, **asdict(limits or Limits())}
            for name in _STATEMENTS:
                found += _rows(alias, load(name), parameters)
            if UNCLAIMABLE.isdisjoint(kind for kind, _, _ in found):
                for name in ("doctor_debt", "doctor_progress"):
                    found += _rows(alias, load(name), parameters)
            pairs, tenants = named_tasks(alias), resident_tenants(alias)
    found += unknown_tasks(pairs)
    found += misplaced_tenants(tenants, alias)
    return Report(database=alias, taken_at=taken_at, findings=collect(found))


@contextmanager
def _snapshot(alias: str) -> Iterator[datetime]:
    with transaction.atomic(using=alias, durable=True), connections[alias].cursor() as cursor:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
        cursor.execute("SELECT transaction_timestamp()")
        yield cursor.fetchone()[0]


def _in_kind(kind: str, examples: Sequence[str]) -> list[Found]:
    return [(kind, len(examples), examples)] if examples else []


def _rows(alias: str, statement: str, parameters: dict[str, Any]) -> list[Found]:
    with connections[alias].cursor() as cursor:
        cursor.execute(statement, parameters or None)
        return list(cursor.fetchall())
