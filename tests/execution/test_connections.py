"""A task's query is stopped cleanly, whatever the driver and its libpq can do."""

from __future__ import annotations

from contextlib import closing

import psycopg
import pytest
from django.db import connection, connections

from tenantfair.db.queries import cancel_queries
from tests.execution.steps import one_slot
from tests.execution.test_thread_state import ALIAS, KEEPING, configure, sql  # noqa: F401
from tests.support.db.pgbouncer import PROGRAM, PgBouncer
from tests.support.worker_parts import until

SLEEP = b"SELECT pg_sleep(20)"


def sleeping():
    query = (
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'"
    )
    return sql(query, "default")[0]


@pytest.fixture
def _old_libpq(monkeypatch):
    monkeypatch.setattr(psycopg.capabilities, "has_cancel_safe", lambda: False)
    for name in ("cancel", "cancel_safe"):
        monkeypatch.setattr(psycopg.Connection, name, lambda *_, **__: pytest.fail("it would hold the GIL"))


@pytest.mark.parametrize("name", KEEPING)
def test_a_query_that_an_interruption_left_running_is_ended_and_is_no_transaction(configure, caplog, name):  # noqa: F811
    def leave_running():
        connections[ALIAS].ensure_connection()
        connections[ALIAS].connection.pgconn.send_query(SLEEP)
        until(sleeping, "the query runs")

    configure(**KEEPING[name])
    with one_slot() as slot:
        slot.run(leave_running)

        assert slot.run(lambda: sql("SELECT 1")) == [1]
    until(lambda: not sleeping(), "the query has ended")
    assert "transaction_left_open" not in [getattr(record, "event", None) for record in caplog.records]


@pytest.mark.django_db(transaction=True)
@pytest.mark.usefixtures("_old_libpq")
def test_with_an_old_libpq_a_query_is_cancelled_from_a_second_session():
    with closing(psycopg.connect(**connection.get_connection_params(), autocommit=True)) as session:
        session.pgconn.send_query(SLEEP)
        until(sleeping, "the query runs")

        cancel_queries([session])

        assert session.pgconn.get_result().error_field(psycopg.pq.DiagnosticField.SQLSTATE) == b"57014"


@pytest.mark.skipif(PROGRAM is None, reason="pgbouncer is not installed")
@pytest.mark.django_db(transaction=True)
@pytest.mark.usefixtures("_old_libpq")
def test_with_an_old_libpq_behind_a_pooler_the_session_is_cut():
    connection.ensure_connection()
    info = connection.connection.info
    server = f"host={info.host} port={info.port} user={info.user}"
    if info.password:
        server += f" password='{info.password}'"
    with PgBouncer(server) as bouncer, closing(psycopg.connect(bouncer.url(info.dbname))) as session:
        session.pgconn.send_query(SLEEP)
        until(sleeping, "the query runs")

        cancel_queries([session])

        session.pgconn.get_result()
        assert session.broken
    sql(
        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity"
        " WHERE datname = current_database() AND query = 'SELECT pg_sleep(20)'",
        "default",
    )
