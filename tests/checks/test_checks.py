"""System checks: one test per id, and what they leave alone."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest
from django.core import checks as django_checks
from django.core.management import call_command
from django.db import connection, connections, router
from django.db.backends.postgresql import psycopg_any

from tenantfair import checks, policy, schema
from tenantfair.checks.hints import HINTS
from tests.support.db.domains import another_vendor, migrate, scratch_alias
from tests.support.db.templates import cloned_domain
from tests.support.docs_pages import DOCS

database = pytest.mark.django_db(transaction=True)

FAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 7}


def found(databases: list[str] | None = None) -> dict[str | None, str]:
    """Run all of our checks and return message by id."""
    asked = [
        checks.check_settings,
        checks.check_connection,
        checks.check_tasks,
        checks.check_apps,
        checks.check_database,
    ]
    messages = [message for check in asked for message in check(None, databases=databases)]
    for message in messages:
        assert message.hint == HINTS[message.id]
        assert message.is_serious() == message.id.startswith("tenantfair.E")
    return {message.id: message.msg for message in messages}


def execute(alias: str, statement: str) -> None:
    with connections[alias].cursor() as cursor:
        cursor.execute(statement)


@pytest.fixture
def routed_alias(settings: Any) -> Iterator[str]:
    """A fresh install of its own, and settings that point there; its router follows."""
    with cloned_domain("tf_check") as alias:
        settings.TENANTFAIR = {**FAIR, "DATABASE": alias}
        settings.DATABASE_ROUTERS = [Router(alias)]
        yield alias


class Router:
    """Sends tenantfair to one alias."""

    def __init__(self, alias: str, *, migrates: bool = True) -> None:
        self.alias = alias
        self.migrates = migrates

    def db_for_read(self, model: Any, **_: Any) -> str | None:
        return self.alias if model._meta.app_label == "tenantfair" else None

    db_for_write = db_for_read

    def allow_migrate(self, db: str, app_label: str, **_: Any) -> bool | None:
        return self.migrates if app_label == "tenantfair" else None


def test_the_settings_of_this_suite_pass() -> None:
    assert found() == {}


@database
def test_a_fresh_install_passes(routed_alias: str) -> None:
    assert found([routed_alias]) == {}


def test_each_check_has_its_meaning_in_the_manual_and_a_hint() -> None:
    page = (DOCS / "reference/settings.md").read_text(encoding="utf-8")
    meanings = dict(re.findall(r"(?m)^\| `(tenantfair\.[EW]0\d\d)` \| (.+) \|$", page))

    assert list(meanings) == list(HINTS)
    assert [text for text in (*meanings.values(), *HINTS.values()) if not text.endswith(".")] == []


def test_registering_twice_runs_each_check_once() -> None:
    checks.register_checks()
    once = django_checks.registry.registry.get_checks()

    checks.register_checks()

    assert django_checks.registry.registry.get_checks() == once
    assert checks.check_database in django_checks.registry.registry.get_checks()


@pytest.mark.parametrize(
    "value", [{**FAIR, "LEASE_SECONDS": 0}, {**FAIR, "CONCURENCY": 1}, {**FAIR, "DATABASE": "nowhere"}, []]
)
def test_e001_settings_that_cannot_work(settings: Any, value: Any) -> None:
    settings.TENANTFAIR = value

    assert list(found(["default"])) == ["tenantfair.E001"]


def test_the_legacy_engine_needs_no_default_cap(settings: Any) -> None:
    settings.TENANTFAIR = {"TENANT_MODE": "none"}

    assert found() == {}


def test_e003_another_vendor(settings: Any) -> None:
    with another_vendor() as alias:
        settings.TENANTFAIR = {**FAIR, "DATABASE": alias}

        assert list(found([alias])) == ["tenantfair.E003"]
        assert schema.problems(alias) == ["found the database vendor sqlite, need postgresql"]
        policy.boot.restore_policy_row(using=alias)


@database
@pytest.mark.parametrize("level", [psycopg_any.IsolationLevel.REPEATABLE_READ, 4])
def test_w003_an_isolation_level_in_the_options(settings: Any, level: Any) -> None:
    with scratch_alias("tf_check", isolation_level=level) as alias:
        settings.TENANTFAIR = {**FAIR, "DATABASE": alias}
        settings.DATABASE_ROUTERS = [Router(alias)]

        assert list(found()) == ["tenantfair.W003"]
        assert "send_at_once" in checks.check_connection(None)[0].hint


@database
def test_read_committed_in_the_options_passes(settings: Any) -> None:
    level = psycopg_any.IsolationLevel.READ_COMMITTED
    with scratch_alias("tf_check", isolation_level=level) as alias:
        settings.TENANTFAIR = {**FAIR, "DATABASE": alias}
        settings.DATABASE_ROUTERS = [Router(alias)]

        assert found() == {}


@database
def test_w003_an_isolation_level_set_in_the_database(routed_alias: str) -> None:
    execute(routed_alias, "SET default_transaction_isolation = 'serializable'")

    assert found([routed_alias]) == {
        "tenantfair.W003": f"transactions on {routed_alias!r} start at serializable"
    }
    assert found() == {}


@pytest.mark.parametrize("path", ["nope.x", "tests.nothing", "tests.checks.test_checks.FAIR"])
def test_e004_a_tenant_from_request_that_leads_nowhere(settings: Any, path: str) -> None:
    settings.TENANTFAIR = {**FAIR, "TENANT_FROM_REQUEST": path}

    assert found() == {"tenantfair.E004": f"there is no callable at {path!r}"}


def test_a_tenant_from_request_that_can_be_called_passes(settings: Any) -> None:
    settings.TENANTFAIR = {**FAIR, "TENANT_FROM_REQUEST": "tests.checks.test_checks.found"}

    assert found() == {}


async def tenant_of(request: Any) -> str:
    return "acme"


def test_e004_an_asynchronous_tenant_from_request(settings: Any) -> None:
    settings.TENANTFAIR = {**FAIR, "TENANT_FROM_REQUEST": "tests.checks.test_checks.tenant_of"}

    assert found()["tenantfair.E004"].endswith("is asynchronous")


def test_w013_a_key_of_another_release_has_no_effect(settings):
    settings.TENANTFAIR = {"DEFAULTS": "0.9"}

    assert list(found()) == ["tenantfair.W013"]
    assert "TENANTFAIR['DEFAULTS'] is not a key, and has no effect" in found()["tenantfair.W013"]


def test_e004_the_middleware_without_its_setting_is_reported(settings: Any) -> None:
    settings.MIDDLEWARE = ["tenantfair.middleware.TenantMiddleware"]

    assert list(found()) == ["tenantfair.E004"]


def test_w004_the_backport_is_not_installed(monkeypatch: pytest.MonkeyPatch, settings: Any) -> None:
    monkeypatch.setattr(checks.django, "VERSION", (5, 2))
    monkeypatch.setattr(checks.apps, "is_installed", lambda name: name == "tenantfair")

    assert list(found()) == ["tenantfair.W004"]
    settings.TASKS = {}
    assert "tenantfair.W004" not in found()


@database
def test_w005_listening_on_another_database(settings: Any) -> None:
    with scratch_alias("tf_check") as alias:
        settings.TENANTFAIR = {**FAIR, "LISTEN_DATABASE": alias}
        assert found(["default", alias]) == {}

        connections[alias].close()
        connections[alias].settings_dict["NAME"] = "postgres"
        connections[alias].connect()

        assert list(found(["default", alias])) == ["tenantfair.W005"]
        assert found(["default"]) == {}


def test_no_router_lets_the_tables_onto_another_vendor(settings: Any) -> None:
    settings.DATABASE_ROUTERS = [Router("default")]
    with another_vendor() as alias:
        assert not router.allow_migrate(alias, "tenantfair")
        assert router.allow_migrate(alias, "auth")
        assert router.allow_migrate("default", "tenantfair")


def test_e005_psycopg2(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(psycopg_any, "is_psycopg3", False)

    assert list(found()) == ["tenantfair.E005"]


def test_e006_a_router_that_keeps_the_tables_away(settings: Any) -> None:
    settings.DATABASE_ROUTERS = [Router("default", migrates=False)]

    assert list(found(["default"])) == ["tenantfair.E006"]


@database
def test_e007_an_old_server(routed_alias: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(schema, "MIN_SERVER_VERSION", 990_000)

    assert list(found([routed_alias])) == ["tenantfair.E007"]
    assert schema.problems(routed_alias)[0].endswith("need 99 or newer")


@database
def test_e008_another_encoding(settings: Any) -> None:
    with connection.cursor() as cursor:
        cursor.execute("DROP DATABASE IF EXISTS tf_check_latin")
        cursor.execute("CREATE DATABASE tf_check_latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
    default = connections["default"].settings_dict
    connections.settings["latin"] = {**default, "NAME": "tf_check_latin"}
    connections["latin"].connect()
    settings.TENANTFAIR = {**FAIR, "DATABASE": "latin"}
    settings.DATABASE_ROUTERS = [Router("latin")]
    try:
        assert found(["latin"]) == {"tenantfair.E008": "the server encoding is LATIN1"}
        assert "found the server encoding LATIN1, need UTF8" in schema.problems("latin")
    finally:
        connections["latin"].close()
        del connections["latin"]
        del connections.settings["latin"]
        with connection.cursor() as cursor:
            cursor.execute("DROP DATABASE tf_check_latin")


@pytest.mark.slow
@database
def test_e009_missing_triggers(routed_alias: str) -> None:
    execute(routed_alias, "DROP TRIGGER tenantfair_run_updated ON tenantfair_run")

    assert found([routed_alias]) == {
        "tenantfair.E009": "trigger tenantfair_run.tenantfair_run_updated is missing"
    }


def beside(settings: Any, alias: str) -> None:
    """Name `alias` in an entry of TASKS, beside the one whose runs are where the settings say."""
    entry = {"BACKEND": "tenantfair.backend.TenantFairBackend"}
    settings.TASKS = {"default": entry, "gpu": {**entry, "OPTIONS": {"database": alias}}}


def test_another_vendor_in_the_options_of_tasks(settings: Any) -> None:
    with another_vendor() as alias:
        beside(settings, alias)

        assert found([alias]) == {"tenantfair.E003": f'DATABASES["{alias}"] is SQLite'}


def test_another_vendor_to_listen_on(settings: Any) -> None:
    with another_vendor() as alias:
        settings.TENANTFAIR = {**FAIR, "LISTEN_DATABASE": alias}

        assert found() == {"tenantfair.E003": f'DATABASES["{alias}"] is SQLite'}


@database
def test_routers_are_asked_about_the_options_of_tasks(settings: Any) -> None:
    """Only where tables may be: which alias to read and write they can answer for one domain alone."""
    with scratch_alias("tf_check") as alias:
        beside(settings, alias)
        settings.DATABASE_ROUTERS = [Router("default")]
        assert found() == {}

        settings.DATABASE_ROUTERS = [OnlyDefault("default")]
        assert list(found([alias])) == ["tenantfair.E006"]


class OnlyDefault(Router):
    """Lets tables be on `default` alone."""

    def allow_migrate(self, db: str, app_label: str, **_: Any) -> bool | None:
        return db == "default"


@database
def test_the_database_in_the_options_of_tasks_is_asked_too(settings: Any) -> None:
    with cloned_domain("tf_check") as alias:
        beside(settings, alias)
        assert found([alias]) == {}

        execute(alias, "DROP TRIGGER tenantfair_run_updated ON tenantfair_run")

        assert list(found([alias])) == ["tenantfair.E009"]
        assert found(["default"]) == {}


def test_options_of_tasks_that_cannot_work_are_left_to_their_own_check(settings: Any) -> None:
    beside(settings, "nowhere")

    assert found() == {}


@pytest.mark.slow
@database
def test_pending_migrations_are_no_finding_so_that_migrate_can_apply_them(settings: Any) -> None:
    with scratch_alias("tf_check") as alias:
        settings.TENANTFAIR = {**FAIR, "DATABASE": alias}
        settings.DATABASE_ROUTERS = [Router(alias)]
        assert found([alias]) == {}

        migrate(alias, "0001")
        assert found([alias]) == {}

        call_command("migrate", "tenantfair", database=alias, verbosity=0, skip_checks=False)
        assert found([alias]) == {}


@database
def test_the_database_is_asked_only_where_the_caller_names_it(routed_alias: str) -> None:
    execute(routed_alias, "DROP TRIGGER tenantfair_run_updated ON tenantfair_run")

    assert found(None) == {}
    assert found(["default"]) == {}
    with connection.execute_wrapper(refuse), connections[routed_alias].execute_wrapper(refuse):
        assert found() == {}


def refuse(*_: Any) -> None:
    raise AssertionError("a check asked the database")


@pytest.mark.parametrize(
    "tasks",
    [
        {},
        {"default": {"BACKEND": "django.core.cache.backends.dummy.DummyCache"}},
        {"default": {"BACKEND": "nowhere.Backend"}},
        {"default": {}},
    ],
)
def test_w001_no_backend_is_ours(settings: Any, tasks: dict[str, Any]) -> None:
    settings.TASKS = tasks

    assert list(found()) == ["tenantfair.W001"]


def test_w002_a_router_that_asks_elsewhere(settings: Any) -> None:
    settings.DATABASE_ROUTERS = [Router("elsewhere")]

    assert "'elsewhere'" in found()["tenantfair.W002"]


def test_w006_names_a_capped_queue_that_no_backend_has(settings: Any) -> None:
    backend = {"BACKEND": "tenantfair.backend.TenantFairBackend"}
    settings.TENANTFAIR = {**FAIR, "QUEUE_CAPS": {"imports": 3}}
    settings.TASKS = {"default": backend}
    assert "'imports'" in found()["tenantfair.W006"]
    for queues in (["imports"], []):
        settings.TASKS = {"default": backend, "other": {**backend, "QUEUES": queues}}
        assert found() == {}


@pytest.mark.parametrize("age", ["6m", " 6 m", "1.5m", "120m", 7, 0.5, 3599])
def test_a_retention_that_may_mean_days_or_months_is_refused(settings: Any, age: object) -> None:
    settings.TENANTFAIR = {**FAIR, "RETENTION": {"failed": age}}
    assert f"['failed'] = {age!r} needs a clear unit" in found()["tenantfair.E001"]


def test_a_retention_with_a_clear_unit_is_accepted(settings: Any) -> None:
    for age in ("6min", "6 minutes", "1h 6m", "6ms", "7s", "7d", timedelta(seconds=7), 0, 3600):
        settings.TENANTFAIR = {**FAIR, "RETENTION": {"completed": age}}
        assert found() == {}
