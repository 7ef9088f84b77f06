"""Where the database reads a custom setting, no session is kept unless the project has asked for that."""

from types import SimpleNamespace

import pytest
from django.db import connection

from tenantfair.execution.connections import reuse
from tests.execution.test_idle_sessions import slot  # noqa: F401
from tests.execution.test_thread_state import POOL, configure, pid, sql  # noqa: F401

READ = "current_setting('app.tenant', true)::int"
READERS = {
    "policy": f"CREATE POLICY own ON shop.item USING (tenant = {READ})",
    "policy's check": f"CREATE POLICY own ON shop.item WITH CHECK (tenant = {READ})",
    "default": f"ALTER TABLE shop.item ALTER tenant SET DEFAULT {READ}",
    "domain": f"CREATE DOMAIN shop.tenant AS int DEFAULT {READ}",
    "constraint": f"ALTER TABLE shop.item ADD CHECK (tenant = {READ})",
    "view": f"CREATE VIEW shop.own AS SELECT {READ}",
    "trigger": f"CREATE TRIGGER own BEFORE UPDATE ON shop.item FOR EACH ROW WHEN (NEW.tenant = {READ})"
    " EXECUTE FUNCTION suppress_redundant_updates_trigger()",
    "function": f"CREATE FUNCTION shop.own() RETURNS int LANGUAGE sql AS $$ SELECT {READ.upper()} $$",
    "parsed function": f"CREATE FUNCTION shop.own() RETURNS int RETURN {READ}",
    "argument": f"CREATE FUNCTION shop.own(a int = {READ}) RETURNS int LANGUAGE sql AS 'SELECT a'",
    "computed name": "CREATE FUNCTION shop.own(a text) RETURNS text RETURN current_setting('app' || a)",
    "show": "CREATE PROCEDURE shop.own(a text) LANGUAGE plpgsql AS 'BEGIN SHOW app.tenant INTO a; END'",
}
OTHERS = {
    "nothing": "SELECT 1",
    "policy by role": "CREATE POLICY own ON shop.item USING (current_user = 'acme')",
    "built-in setting": "CREATE VIEW shop.own AS SELECT current_setting('application_name')",
    "extension": f"{READERS['function']}; CREATE EXTENSION citext SCHEMA shop;"
    " ALTER EXTENSION citext ADD FUNCTION shop.own",
}


@pytest.fixture
def run(slot):  # noqa: F811
    sql("CREATE SCHEMA shop CREATE TABLE item (tenant int)", "default")
    yield slot.run
    sql("DROP SCHEMA shop CASCADE", "default")


@pytest.mark.parametrize("name", READERS)
def test_a_setting_of_an_earlier_task_is_null_again(run, name):
    sql(READERS[name], "default")
    run(lambda: sql("SELECT set_config('app.tenant', '7', true)"))

    assert run(lambda: sql(f"SELECT {READ}"), "globex") == [None]


@pytest.mark.parametrize("name", OTHERS)
def test_other_objects_do_not_prevent_reuse(run, name):
    sql(OTHERS[name], "default")

    assert run(pid) == run(pid)


@pytest.mark.parametrize("alias", [{}, {"CONN_MAX_AGE": 60}, {"OPTIONS": {"pool": POOL}}], ids=str)
def test_a_project_that_has_asked_for_reuse_gets_it(run, configure, settings, alias):  # noqa: F811
    sql(READERS["policy"], "default")
    configure(**alias)
    if not alias:
        settings.TENANTFAIR = settings.TENANTFAIR | {"KEEP_CONNECTIONS": True}

    assert run(pid) == run(pid)


def test_a_running_worker_follows_migrations(run, monkeypatch):
    monkeypatch.setattr(reuse, "CATALOG_SECONDS", 0)
    run(pid)

    sql(READERS["view"], "default")
    assert run(pid) != run(pid)

    sql("DROP VIEW shop.own", "default")
    assert run(pid) == run(pid)


@pytest.mark.django_db
@pytest.mark.parametrize(("seconds", "expected"), [(0.1, [0, 10, 20, 30]), (1.5, [0, 30])])
def test_one_task_searches_at_a_time_and_less_often_if_that_is_slow(monkeypatch, seconds, expected):
    def search(*_):
        searches.append(clock.now)
        clock.now += seconds
        if len(searches) == 1:  # another task ends before anything is known
            assert reuse._reads_custom_settings(connection.connection, known)
        return SimpleNamespace(get_value=lambda *_: b"f")

    known, searches, clock = reuse.Target(), [], SimpleNamespace(monotonic=lambda: clock.now)
    monkeypatch.setattr(reuse, "time", clock)
    monkeypatch.setattr(reuse, "_send", search)

    for clock.now in range(0, 35, 5):
        assert not reuse._reads_custom_settings(connection.connection, known)

    assert searches == expected
