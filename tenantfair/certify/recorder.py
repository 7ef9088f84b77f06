"""Records claims: installs triggers, takes an opening and a closing snapshot, and removes the triggers.

Creating or dropping a trigger needs a lock that excludes writers, and new writers queue behind a waiting
request. So the lock is requested in short attempts, each in its own transaction that holds no other lock.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from hashlib import sha256
from typing import Final, NamedTuple, Protocol

from django.db import OperationalError, ProgrammingError, transaction
from psycopg.errors import (
    DeadlockDetected,
    DuplicateTable,
    LockNotAvailable,
    UndefinedFunction,
    UndefinedTable,
)

from tenantfair.certify.errors import RecordingFailed, RecordingLeft, RecordingNotAllowed
from tenantfair.certify.record import Change, Record, Row, Snapshot, decode, microseconds
from tenantfair.db import Database
from tenantfair.sql import install, manifest

# The busiest table comes first, so that the likeliest failure leaves nothing to undo.
TABLES: Final = tuple(
    f"tenantfair_{name}"
    for name in ("run", "schedule", "partition", "policy", "nudge", "alarm", "cursor", "handover")
)
# Below the 250 ms that a claim waits for a lock, so that the recorder makes no claim fail.
LOCK_TIMEOUT_MS: Final = 100
PATIENCE_SECONDS: Final = 20.0
# Longer, because whatever is left behind must be removed by hand.
PATIENCE_AT_THE_END_SECONDS: Final = 60.0
_PAUSE_SECONDS: Final = 0.2
# How long after the recording's latest end the triggers keep writing, if they are not removed.
_GRACE_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.1


@dataclass(frozen=True, kw_only=True, slots=True)
class Limits:
    """When a recording ends: after seconds, claims or rows of the journal, whichever comes first."""

    seconds: float = 60.0
    calls: int = 100_000
    rows: int = 500_000


@dataclass(frozen=True, kw_only=True, slots=True)
class Recording:
    """A record, with its start and duration. `ended_by` is `seconds`, `calls`, `rows` or `signal`."""

    record: Record
    started_at: datetime
    seconds: float
    ended_by: str
    claim_function: str
    is_function_replaced: bool


class Stop(Protocol):
    """Requests to end a recording. The first ends it early; the second also ends any wait for a lock."""

    @property
    def count(self) -> int:
        """How many requests to stop there were."""

    def wait(self, seconds: float) -> None:
        """Return after `seconds`, or as soon as there is a request."""


class Unstoppable:
    """A `Stop` that never has a request."""

    count = 0

    def wait(self, seconds: float) -> None:
        time.sleep(seconds)


class Left(NamedTuple):
    """An installed recording: its deadline, or None if that is lost, and whether it still records."""

    until: datetime | None
    records: bool


def record_claims(database: Database, limits: Limits, stop: Stop) -> Recording:
    """Record the claims of the running workers, and remove the triggers however the recording ends.

    Raises `RecordingNotAllowed`; `RecordingFailed` if another recording is in progress, the domain is not in
    mode tenant_fair, a table stays locked or a row was lost; `RecordingLeft` if parts could not be removed;
    and `RuntimeError` inside a transaction.
    """
    require_rights(database)
    earlier = leftover(database)
    if earlier and earlier.records:
        raise RecordingFailed(
            f"a recording goes on until {earlier.until}; `manage.py tenantfair_certify --clean` ends it"
        )
    if earlier:
        remove_recording(database, stop)
    until = database.now() + timedelta(seconds=PATIENCE_SECONDS + limits.seconds + _GRACE_SECONDS)
    create_journal(database, until)
    try:
        add_triggers(database, stop, until=until, max_rows=2 * limits.rows)
        return _read_recording(database, limits, stop, until)
    except ProgrammingError as error:
        if isinstance(error.__cause__, (UndefinedTable, UndefinedFunction)):
            raise RecordingFailed("another session has removed the recording") from error
        raise
    except BaseException:
        # The connection may be broken, so the cleanup gets a new one.
        database.connection.close()
        raise
    finally:
        remove_recording(database, stop)


def _read_recording(database: Database, limits: Limits, stop: Stop, until: datetime) -> Recording:
    with _snapshot(database) as seen:
        started_at = database.now()
        opening = _changes(database, "certify_domain") + _changes(database, "certify_runs")
        functions = _functions(database)
    began = time.monotonic()
    ended_by = _wait(database, limits, stop, began)
    seconds = time.monotonic() - began
    with _snapshot(database):
        closing = _changes(database, "certify_runs")
        journal = database.rows("certify_journal", {"seen": seen})
        _, _, lost = database.one("certify_progress")
        is_function_replaced = _functions(database) != functions
        is_late = database.now() >= until
    rows = [Row(xid, microseconds(at), decode(kind, document)) for xid, at, kind, document in journal]
    record = Record(Snapshot.parse(seen), opening, rows, closing)
    if lost or is_late or not record.adds_up():
        raise RecordingFailed("some of what happened is missing from the recording, so it proves nothing")
    return Recording(
        record=record,
        started_at=started_at,
        seconds=seconds,
        ended_by=ended_by,
        claim_function=sha256("".join(body for _, body in functions).encode()).hexdigest(),
        is_function_replaced=is_function_replaced,
    )


def _wait(database: Database, limits: Limits, stop: Stop, began: float) -> str:
    """Wait for the end of the recording and return what ended it."""
    while True:
        remaining = limits.seconds - (time.monotonic() - began)
        if remaining <= 0:
            return "seconds"
        stop.wait(min(remaining, _POLL_SECONDS))
        if stop.count:
            return "signal"
        rows, calls, lost = database.one("certify_progress")
        if lost:
            raise RecordingFailed("a trigger could not write into the recording, so it proves nothing")
        if rows >= limits.rows:
            return "rows"
        if calls >= limits.calls:
            return "calls"


@contextmanager
def _snapshot(database: Database) -> Iterator[str]:
    """Open a read-only transaction, and yield its snapshot."""
    with transaction.atomic(using=database.alias, durable=True):
        database.execute("set_read_only_snapshot")
        snapshot = database.value("certify_snapshot")
        if snapshot is None:
            raise RecordingFailed("only a database in mode tenant_fair has a bound; start a worker first")
        yield snapshot


def _changes(database: Database, statement: str) -> list[Change]:
    return [decode(kind, document) for kind, document in database.rows(statement)]


def _functions(database: Database) -> list[tuple[str, str]]:
    """Return the identity and body of each installed function of the manifest."""
    return database.rows("certify_functions", {"names": list(manifest.functions())})


def leftover(database: Database) -> Left | None:
    """Return the recording that is installed, even partly, or None."""
    rows = database.rows("certify_left")
    return Left(*rows[0]) if rows else None


def require_rights(database: Database) -> None:
    """Raise `RecordingNotAllowed` unless the role owns the tables and may create objects beside them."""
    owns, creates = database.one("certify_rights")
    if not (owns and creates):
        raise RecordingNotAllowed(
            "a recording puts triggers on the tables of tenantfair: use the role that owns them and may"
            " create objects in their schema"
        )


def create_journal(database: Database, until: datetime) -> None:
    """Create the journal and its functions, and store the deadline.

    Raises `RecordingFailed` if another session has just done so.
    """
    try:
        with _transaction(database, certify_until=until.isoformat()):
            database.raw(install("certify_install"))
    except ProgrammingError as error:
        if isinstance(error.__cause__, DuplicateTable):
            raise RecordingFailed("another session has just begun a recording") from error
        raise


def add_triggers(database: Database, stop: Stop, *, until: datetime, max_rows: int) -> None:
    """Put the triggers on all tables; they write nothing after `until`, nor after `max_rows` rows.

    Raises `RecordingFailed` when a table stays locked.
    """
    settings = {"certify_until": until.isoformat(), "certify_most": str(max_rows)}
    give_up_at = time.monotonic() + PATIENCE_SECONDS
    for table in TABLES:
        if not _retry_locked(database, "certify_trigger", stop, give_up_at, certify_table=table, **settings):
            raise RecordingFailed(
                f"{table} stays locked, by a transaction that has written to it or a vacuum, so no trigger"
                " can be put on it; try again later"
            )


def remove_recording(database: Database, stop: Stop) -> None:
    """Remove the triggers and the journal. Raises `RecordingLeft` if a table stays locked.

    The journal is emptied even then, except for the rows of transactions that are still open.
    """
    give_up_at = time.monotonic() + PATIENCE_AT_THE_END_SECONDS
    stuck = [
        table
        for table in TABLES
        if not _retry_locked(database, "certify_untrigger", stop, give_up_at, certify_table=table)
    ]
    if not stuck and not _retry_locked(database, "certify_drop", stop, give_up_at):
        stuck = ["tenantfair_certify_journal"]
    if stuck:
        database.execute("certify_clear")
        raise RecordingLeft(
            f"{', '.join(stuck)} stayed locked, so triggers or tables of the recording are left; they write"
            " nothing after its deadline. Run `manage.py tenantfair_certify --clean` later."
        )


@contextmanager
def _transaction(database: Database, **settings: str) -> Iterator[None]:
    """Open a transaction with the settings that the SQL files read, and a short lock timeout."""
    with transaction.atomic(using=database.alias, durable=True):
        names = ["lock_timeout", *(f"tenantfair.{name}" for name in settings)]
        values = [f"{LOCK_TIMEOUT_MS}ms", *settings.values()]
        database.execute("certify_settings", {"names": names, "values": values})
        yield


def _retry_locked(database: Database, name: str, stop: Stop, give_up_at: float, **settings: str) -> bool:
    """Retry a statement until it gets its lock; return False on a timeout or a second request to stop."""
    while True:
        try:
            with _transaction(database, **settings):
                database.execute(name)
        except OperationalError as error:
            if not isinstance(error.__cause__, (LockNotAvailable, DeadlockDetected)):
                raise
            if stop.count > 1 or time.monotonic() > give_up_at:
                return False
            stop.wait(_PAUSE_SECONDS)
        else:
            return True
