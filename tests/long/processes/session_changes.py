"""The ways in which a task can change its session or the driver's object, and how the next could tell."""

import os
from contextlib import suppress
from functools import partial

import psycopg
from django.db import connection
from psycopg.rows import dict_row
from psycopg.types.string import StrDumper, TextLoader

from tenantfair.compat import task
from tests.long.processes import ledger

_heard, _kept = [], []

STATEMENTS = [
    "SET search_path = acme, public",
    "SET TIME ZONE 'Asia/Tokyo'",
    "SET DateStyle = German",
    "SET NAMES 'LATIN1'",
    "SET statement_timeout = '1h'",
    "SET application_name = acme",
    "SET standard_conforming_strings = off",
    "SET app.tenant = 'acme'",
    "SET ROLE pg_monitor",
    "SET SESSION AUTHORIZATION pg_monitor",
    "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY",
    "SELECT setseed(0.5)",
    "SELECT nextval(pg_get_serial_sequence('auth_group', 'id'))",
    "SELECT pg_advisory_lock_shared(21)",
    "CREATE TEMP TABLE scratch AS SELECT 1",
    "CREATE FUNCTION pg_temp.own() RETURNS int RETURN 1",
    "PREPARE mine AS SELECT 1",
    "DECLARE held CURSOR WITH HOLD FOR SELECT 1",
    "LISTEN acme; NOTIFY acme",
    "LOAD 'auto_explain'",
    "BEGIN",
]
ATTRIBUTES = {
    "autocommit": False,
    "read_only": True,
    "deferrable": True,
    "isolation_level": psycopg.IsolationLevel.SERIALIZABLE,
    "row_factory": dict_row,
    "cursor_factory": psycopg.RawCursor,
    "server_cursor_factory": psycopg.RawServerCursor,
    "prepare_threshold": 0,
    "prepared_max": 1,
    "tenant": "acme",
}


def _enter(manager):
    _kept.append(manager)
    manager.__enter__()


def _prepare(session):
    threshold, session.prepare_threshold = session.prepare_threshold, 0
    try:
        return psycopg.Cursor(session).execute("SELECT 7", prepare=True).fetchone()
    finally:
        session.prepare_threshold = threshold


def _hold_cursor(session):
    _kept.append(session.cursor("raw", withhold=True).execute("SELECT 1"))


def _begin_two_phases(session):
    session.autocommit = False
    session.tpc_begin("acme")


def _trace(session):
    _kept.append(file := open(f"{os.environ[ledger.VARIABLE]}.trace", "a"))  # noqa: SIM115
    session.pgconn.trace(file.fileno())


CHANGES = {
    **{text: lambda session, text=text: session.execute(text) for text in STATEMENTS},
    **{name: lambda session, name=name: setattr(session, name, ATTRIBUTES[name]) for name in ATTRIBUTES},
    "loader": lambda session: session.adapters.register_loader("int4", TextLoader),
    "dumper": lambda session: session.adapters.register_dumper(complex, StrDumper),
    "type": lambda session: psycopg.types.TypeInfo("acme", 99998, 99999).register(session),
    "notice handler": lambda session: session.add_notice_handler(_heard.append),
    "notify handler": lambda session: session.add_notify_handler(_heard.append),
    "prepared": _prepare,
    "server cursor": _hold_cursor,
    "pipeline": lambda session: _enter(session.pipeline()),
    "transaction": lambda session: _enter(session.transaction()),
    "two phases": _begin_two_phases,
    "unread result": lambda session: session.pgconn.send_query(b"SELECT 1"),
    "blocking": lambda session: setattr(session.pgconn, "nonblocking", 0),
    "trace": _trace,
    "close": lambda session: session.close(),
}

QUERIES = {
    "settings": "SELECT md5(string_agg(name || setting, '')) FROM pg_settings WHERE name NOT LIKE '%.%'",
    "roles": "SELECT current_user, session_user",
    "random": "SELECT random() = (SELECT random() FROM setseed(0.5) WHERE n = 1) FROM abs(1) AS n",
    "sequences": "SELECT lastval()",
    "locks": "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()",
    "temporary objects": "SELECT to_regclass('pg_temp.scratch'), to_regproc('pg_temp.own')",
    "statements": "SELECT count(*) FROM pg_prepared_statements",
    "cursors": "SELECT count(*) FROM pg_cursors",
    "channels": "SELECT count(*) FROM pg_listening_channels()",
    "values": "SELECT 1, 'é', date '2026-01-02', nullif(current_setting('app.tenant', true), '')",
    "current_setting()": "SELECT current_setting('app.tenant', true)",
    "LOAD": "SELECT current_setting('auto_explain.log_analyze', true)",
    "pg_my_temp_schema()": "SELECT pg_my_temp_schema()",
    "temp_buffers": "SELECT set_config('temp_buffers', '9MB', true)",
}


def _hear(session):
    trace = f"{os.environ[ledger.VARIABLE]}.trace"
    size = lambda: os.path.getsize(trace) if os.path.exists(trace) else 0  # noqa: E731
    _heard.clear()
    before = size()
    session.execute("DO $$ BEGIN RAISE NOTICE 'own'; END $$; LISTEN own; NOTIFY own")
    return len(_heard), size() - before


PROBES = {
    **{name: lambda session, name=name: getattr(session, name, None) for name in ATTRIBUTES},
    "state": lambda s: (s.pgconn.transaction_status, s.pgconn.pipeline_status, s.pgconn.nonblocking),
    "notifications": lambda session: list(session.notifies(timeout=0)),
    **{name: lambda session, text=text: session.execute(text).fetchall() for name, text in QUERIES.items()},
    "dumper": lambda session: session.adapters.get_dumper(complex, psycopg.adapt.PyFormat.TEXT),
    "type": lambda session: session.adapters.types.get("acme"),
    "prepared": _prepare,
    "listeners": _hear,
}


def _outcome(function):
    try:
        return repr(function())
    except psycopg.Error as error:
        return type(error).__name__


@task
def observe_and_change(names):
    connection.ensure_connection()
    session = connection.connection
    seen = {name: _outcome(partial(probe, session)) for name, probe in PROBES.items()}
    ledger.append({"event": "observed", "seen": seen})
    for name in names:
        if len(names) == 1:
            CHANGES[name](session)
        else:
            with suppress(psycopg.Error):  # an earlier change may rule it out
                CHANGES[name](session)


@task
async def on_loop(names):
    await observe_and_change.acall(names)
