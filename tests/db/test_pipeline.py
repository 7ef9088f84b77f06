"""Answers read ahead of their commit are handed out when it has succeeded, and never when it has not."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import psycopg
import pytest
from django.db import IntegrityError
from psycopg.errors import CheckViolation, UniqueViolation
from psycopg.pq import ExecStatus

from tenantfair.claim import claim_due
from tenantfair.db import pipeline
from tenantfair.worker.connections import WorkerConnections
from tests.support.db.rows import Session, in_background, result, sessions, until_blocked
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)

INSERT = "INSERT INTO note (n) VALUES (%(n)s::integer) RETURNING n"
Rows = Sequence[tuple[Any, ...]]


@pytest.fixture
def other() -> Iterator[Session]:
    with sessions() as another:
        yield another()


@pytest.fixture
def session(other: Session) -> Iterator[Session]:
    """A session that prepares, and a table whose commits wait while `other` holds lock 18 and fail at 13."""
    other.execute("CREATE TABLE note (n integer PRIMARY KEY)")
    other.execute("""
        CREATE FUNCTION note_commit() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            PERFORM pg_advisory_xact_lock(18);
            IF NEW.n = 13 THEN
                RAISE check_violation USING MESSAGE = 'no thirteen';
            END IF;
            RETURN NULL;
        END $$
    """)
    other.execute(
        "CREATE CONSTRAINT TRIGGER note_commit AFTER INSERT ON note DEFERRABLE INITIALLY DEFERRED"
        " FOR EACH ROW EXECUTE FUNCTION note_commit()"
    )
    with sessions() as another:
        found = another()
        found.prepare_threshold = 5
        found.execute("SET lock_timeout = '5s'")
        yield found
    other.execute("DROP TABLE note")
    other.execute("DROP FUNCTION note_commit()")


def notes(other: Session) -> list[int]:
    return [n for (n,) in other.execute("SELECT n FROM note ORDER BY n").fetchall()]


def only_value(columns: Sequence[str], rows: Rows) -> Any:
    ((value,),) = rows
    return value


def test_rows_are_read_while_the_commit_waits(session: Session, other: Session) -> None:
    """It can only end because the reader lets it."""
    other.execute("SELECT pg_advisory_lock(18)")

    def read(columns: Sequence[str], rows: Rows) -> tuple[list[str], Rows, list[int]]:
        committed = notes(other)
        other.execute("SELECT pg_advisory_unlock(18)")
        return list(columns), rows, committed

    assert pipeline.Statement(session, INSERT).run({"n": 1}, read) == (["n"], [(1,)], [])
    assert notes(other) == [1]


def test_nothing_is_returned_before_the_commit_has_ended(session: Session, other: Session) -> None:
    """And other threads of the process run meanwhile, this one among them."""
    other.execute("SELECT pg_advisory_lock(18)")
    with sessions() as another:
        answer = in_background(pipeline.Statement(session, INSERT).run, {"n": 1}, only_value)
        until_blocked(another(), session)
        assert not answer.done()
        other.execute("SELECT pg_advisory_unlock(18)")

        assert result(answer) == 1


def test_what_was_read_is_thrown_away_when_the_commit_fails(session: Session, other: Session) -> None:
    statement, seen = pipeline.Statement(session, INSERT), []

    with pytest.raises(CheckViolation, match="no thirteen"):
        statement.run({"n": 13}, lambda columns, rows: seen.append(rows))

    assert (seen, notes(other)) == ([[(13,)]], [])
    assert statement.run({"n": 14}, only_value) == 14


def test_a_statement_that_fails_is_not_read(session: Session) -> None:
    statement = pipeline.Statement(session, INSERT)
    statement.run({"n": 1}, only_value)

    with pytest.raises(UniqueViolation) as raised:
        statement.run({"n": 1}, lambda columns, rows: pytest.fail("there is nothing to read"))

    assert raised.value.diag.constraint_name == "note_pkey"
    assert statement.run({"n": 2}, only_value) == 2


def test_a_statement_that_cannot_be_prepared_says_why(session: Session) -> None:
    with pytest.raises(psycopg.errors.UndefinedColumn, match="no_such_column"):
        pipeline.Statement(session, "SELECT no_such_column")


def test_a_statement_without_rows_is_an_error(session: Session) -> None:
    with pytest.raises(psycopg.OperationalError, match="no rows"):
        pipeline.Statement(session, "SET lock_timeout = '20s'").run({}, only_value)

    assert session.execute("SELECT 1").fetchone() == (1,)


def test_an_error_of_the_reader_leaves_the_commit_and_the_session(session: Session, other: Session) -> None:
    def read(columns: Sequence[str], rows: Rows) -> None:
        raise LookupError("unreadable")

    with pytest.raises(LookupError, match="unreadable"):
        pipeline.Statement(session, INSERT).run({"n": 1}, read)

    assert notes(other) == [1]
    assert session.execute("SELECT 1").fetchone() == (1,)


def test_the_error_of_a_commit_goes_before_that_of_the_reader(session: Session) -> None:
    """Whoever believes in the claim that could not be read would wait for a lease that is not there."""

    def read(columns: Sequence[str], rows: Rows) -> None:
        raise LookupError("unreadable")

    with pytest.raises(CheckViolation):
        pipeline.Statement(session, INSERT).run({"n": 13}, read)


def test_a_session_that_ends_before_the_commit_hands_nothing_out(session: Session, other: Session) -> None:
    """Read, and then lost on the way: whether it is committed cannot be told."""
    other.execute("SELECT pg_advisory_lock(18)")

    def read(columns: Sequence[str], rows: Rows) -> None:
        other.execute("SELECT pg_terminate_backend(%s, 20000)", [session.info.backend_pid])

    with pytest.raises(psycopg.errors.AdminShutdown):
        pipeline.Statement(session, INSERT).run({"n": 1}, read)

    assert session.closed
    assert notes(other) == []


def test_a_session_that_has_ended_before_is_an_operational_error(session: Session, other: Session) -> None:
    other.execute("SELECT pg_terminate_backend(%s, 20000)", [session.info.backend_pid])

    with pytest.raises(psycopg.OperationalError):
        pipeline.Statement(session, INSERT)


def test_an_answer_without_an_end_is_not_waited_for(
    session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As libpq gives it that has lost count of the answers."""
    following = pipeline.Statement._next

    def without_end(statement: pipeline.Statement) -> Any:
        found = following(statement)
        return None if found is not None and found.status == ExecStatus.PIPELINE_SYNC else found

    monkeypatch.setattr(pipeline.Statement, "_next", without_end)

    with pytest.raises(psycopg.OperationalError, match="no end"):
        pipeline.Statement(session, INSERT).run({"n": 1}, only_value)

    assert session.closed


@pytest.mark.parametrize(
    ("libpq", "is_sound"),
    [
        (13_00_20, False),
        (14_00_10, False),
        (14_00_11, True),
        (15_00_05, False),
        (15_00_06, True),
        (16_00_01, False),
        (16_00_02, True),
        (17_00_00, True),
        (18_00_00, True),
    ],
)
def test_libpq_that_loses_count_of_answers_is_not_used(libpq: int, is_sound: bool) -> None:
    assert pipeline.is_sound(libpq) is is_sound


def test_an_interrupted_wait_closes_the_session(session: Session, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody could tell where its next answer begins."""

    def interrupt() -> None:
        raise KeyboardInterrupt

    statement = pipeline.Statement(session, INSERT)

    with monkeypatch.context() as patched:
        patched.setattr("select.poll", interrupt)
        with pytest.raises(KeyboardInterrupt):
            statement.run({"n": 1}, only_value)

    assert session.closed


@pytest.mark.slow
def test_what_the_socket_did_not_take_at_once_is_sent_later(session: Session) -> None:
    """More than any buffer holds, to a server that answers before it has read all of it."""
    text = "x" * 50_000_000

    found = pipeline.Statement(session, "SELECT length(%(text)s::text)").run({"text": text}, only_value)

    assert found == len(text)


def test_values_arrive_as_the_driver_writes_them(session: Session) -> None:
    sql = "SELECT %(none)s::text, %(names)s::text[], %(flag)s::boolean, %(names)s::text[] = '{}'"
    values = {"none": None, "names": ["a,b", None, '"'], "flag": True}

    assert pipeline.Statement(session, sql).run(values, lambda columns, rows: rows) == [
        (None, ["a,b", None, '"'], True, False)
    ]


def test_only_sessions_that_commit_and_prepare_read_early(session: Session) -> None:
    assert pipeline.is_possible(session)

    session.prepare_threshold = None
    assert not pipeline.is_possible(session)

    session.prepare_threshold = 5
    session.autocommit = False
    assert not pipeline.is_possible(session)


def test_a_claim_whose_commit_fails_hands_out_no_lease(session: Session, other: Session) -> None:
    """On a session as a worker opens it; the error is Django's, and the run is queued as before."""
    policy_in_force()
    run = run_in("queued")
    other.execute("""
        CREATE FUNCTION no_claim() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN RAISE check_violation USING MESSAGE = 'not today'; END $$
    """)
    other.execute(
        "CREATE CONSTRAINT TRIGGER no_claim AFTER UPDATE ON tenantfair_run DEFERRABLE INITIALLY DEFERRED"
        " FOR EACH ROW EXECUTE FUNCTION no_claim()"
    )
    connections_of = WorkerConnections("default", "early")
    connections_of.probe()
    try:
        with connections_of.own():
            with pytest.raises(IntegrityError, match="not today"):
                claim_due(1)
            other.execute("DROP FUNCTION no_claim() CASCADE")
            (lease,) = claim_due(1).leases
    finally:
        other.execute("DROP FUNCTION IF EXISTS no_claim() CASCADE")

    assert lease.run_id == run.run_id
    assert lease.attempt == 1
