"""Makes a recording: an opening snapshot, the journal and a closing snapshot. Then removes it."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import Final

from django.db import ProgrammingError, connections, transaction
from psycopg.errors import UndefinedFunction, UndefinedTable

from tenantfair.certify import triggers
from tenantfair.certify.errors import RecordingFailed
from tenantfair.certify.record import Change, Record, Row, decode, microseconds
from tenantfair.certify.triggers import PATIENCE_SECONDS, Stop, execute
from tenantfair.sql import load, manifest

# How long after the recording's latest end the triggers keep writing, if they are not removed.
_GRACE_SECONDS: Final = 10.0
_LOOK_SECONDS: Final = 0.1


@dataclass(frozen=True, kw_only=True, slots=True)
class Limits:
    """When a recording ends: after seconds, claims or rows of the journal, whichever comes first."""

    seconds: float = 60.0
    calls: int = 100_000
    rows: int = 500_000


@dataclass(frozen=True, kw_only=True, slots=True)
class Recording:
    """A record and how it came about; `ended_by` is one of `seconds`, `calls`, `rows`, `signal`."""

    record: Record
    started_at: datetime
    seconds: float
    ended_by: str
    claim_function: str
    is_function_replaced: bool


def make(alias: str, limits: Limits, stop: Stop) -> Recording:
    """Record the claims of the running workers, and remove the triggers however the recording ends.

    Raises `RecordingNotAllowed`; `RecordingFailed` if another recording is in progress, the domain is not in
    mode tenant_fair, a table stays locked or a row was lost; `RecordingLeft` if parts could not be removed;
    and `RuntimeError` inside a transaction.
    """
    triggers.require_rights(alias)
    found = triggers.left(alias)
    if found and found.records:
        raise RecordingFailed(
            f"a recording goes on until {found.until}; `manage.py tenantfair_certify --clean` ends it"
        )
    if found:
        triggers.take_off(alias, stop)
    until = _now(alias) + timedelta(seconds=PATIENCE_SECONDS + limits.seconds + _GRACE_SECONDS)
    triggers.begin(alias, until)
    try:
        triggers.put_on(alias, stop, until=until, most=2 * limits.rows)
        return _recorded(alias, limits, stop, until)
    except ProgrammingError as error:
        if isinstance(error.__cause__, (UndefinedTable, UndefinedFunction)):
            raise RecordingFailed("somebody has removed the recording") from error
        raise
    except BaseException:
        # It may be the connection that has broken.
        connections[alias].close()
        raise
    finally:
        triggers.take_off(alias, stop)


def _recorded(alias: str, limits: Limits, stop: Stop, until: datetime) -> Recording:
    with _snapshot(alias) as seen:
        started_at = _now(alias)
        opening = _changes(alias, "certify_domain") + _changes(alias, "certify_runs")
        functions = _functions(alias)
    began = time.monotonic()
    ended_by = _wait(alias, limits, stop, began)
    seconds = time.monotonic() - began
    with _snapshot(alias):
        closing = _changes(alias, "certify_runs")
        journal = execute(alias, load("certify_journal"), {"seen": seen})
        ((_, _, lost),) = execute(alias, load("certify_progress"))
        is_function_replaced = _functions(alias) != functions
        (late,) = execute(alias, "SELECT clock_timestamp() >= %s::timestamptz", [until.isoformat()])[0]
    rows = [Row(xid, microseconds(at), decode(kind, data)) for xid, at, kind, data in journal]
    record = Record(opening, rows, closing)
    if lost or late or not record.adds_up():
        raise RecordingFailed("some of what happened is missing from the recording, so it proves nothing")
    return Recording(
        record=record,
        started_at=started_at,
        seconds=seconds,
        ended_by=ended_by,
        claim_function=sha256("".join(body for _, body in functions).encode()).hexdigest(),
        is_function_replaced=is_function_replaced,
    )


def _wait(alias: str, limits: Limits, stop: Stop, began: float) -> str:
    """Wait for the end of the recording and return what ended it."""
    while True:
        left = limits.seconds - (time.monotonic() - began)
        if left <= 0:
            return "seconds"
        stop.wait(min(left, _LOOK_SECONDS))
        if stop.count:
            return "signal"
        ((rows, calls, lost),) = execute(alias, load("certify_progress"))
        if lost:
            raise RecordingFailed("a trigger could not write into the recording, so it proves nothing")
        if rows >= limits.rows:
            return "rows"
        if calls >= limits.calls:
            return "calls"


@contextmanager
def _snapshot(alias: str) -> Iterator[str]:
    """Read in one snapshot, and yield it."""
    with transaction.atomic(using=alias, durable=True):
        execute(alias, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
        found = execute(alias, load("certify_snapshot"))
        if not found:
            raise RecordingFailed("only a domain in mode tenant_fair has a bound; start a worker first")
        yield found[0][0]


def _changes(alias: str, statement: str) -> list[Change]:
    return [decode(kind, data) for kind, data in execute(alias, load(statement))]


def _functions(alias: str) -> list[tuple[str, str]]:
    """Return the identity and body of each installed function of the manifest."""
    return execute(alias, load("certify_functions"), {"names": list(manifest.functions())})


def _now(alias: str) -> datetime:
    # Not as a time: without USE_TZ a connection hands out times without a zone.
    ((seconds,),) = execute(alias, "SELECT extract(epoch FROM clock_timestamp())::double precision")
    return datetime.fromtimestamp(seconds, UTC)
