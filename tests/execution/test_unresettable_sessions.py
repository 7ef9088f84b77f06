"""A session is closed after its task if the reset would not make it like a new one."""

import pytest
from django.db import connection
from psycopg.conninfo import make_conninfo
from psycopg.sql import quote

from tests.execution.test_thread_state import KEEPING, configure, pid, slot, sql  # noqa: F401


@pytest.fixture(params=KEEPING)
def run(request, configure, slot):  # noqa: F811
    configure(**KEEPING[request.param])
    return slot.run


@pytest.fixture
def login_trigger(run):
    if connection.pg_version < 170000:
        pytest.skip("login triggers need PostgreSQL 17")
    sql(
        """
        CREATE FUNCTION at_login() RETURNS event_trigger LANGUAGE plpgsql
            AS $$ BEGIN SET app.region = 'east'; END $$;
        CREATE EVENT TRIGGER at_login ON login EXECUTE FUNCTION at_login()
        """,
        "default",
    )
    yield
    sql("DROP FUNCTION at_login CASCADE", "default")


def test_each_task_has_what_a_login_trigger_sets(run, login_trigger):
    assert [run(lambda: sql("SHOW app.region")) for _ in range(3)] == [["east"]] * 3


def test_a_disabled_login_trigger_does_not_prevent_reuse(run, login_trigger):
    sql("ALTER EVENT TRIGGER at_login DISABLE", "default")

    assert run(pid) == run(pid)


def test_a_tenants_dblink_connection_does_not_reach_the_next(run, request):
    sql("CREATE EXTENSION dblink", "default")
    request.addfinalizer(lambda: sql("DROP EXTENSION dblink", "default"))
    info = connection.connection.info
    address = make_conninfo(
        host=info.host, port=info.port, dbname=info.dbname, user=info.user, password=info.password
    )

    assert run(lambda: sql(f"SELECT dblink_connect('warehouse', {quote(address)})"), "acme") == ["OK"]

    assert run(lambda: sql("SELECT dblink_get_connections()"), "globex") == [None]


def test_another_procedural_language_gives_each_task_a_new_session(run, request):
    sql("CREATE LANGUAGE plother HANDLER plpgsql_call_handler", "default")
    request.addfinalizer(lambda: sql("DROP LANGUAGE plother", "default"))

    assert len({run(pid) for _ in range(3)}) == 3
