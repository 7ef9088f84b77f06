"""A project's SQLite databases work with the app installed; they get none of its tables."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.install.project import postgresql, run

pytestmark = pytest.mark.slow

LITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}
ALONE = f"""
from django import VERSION
DATABASES = {{"default": {LITE}}}
FRAMEWORK = "django.tasks" if VERSION >= (6,) else "django_tasks"
TASKS = {{"default": {{"BACKEND": FRAMEWORK + ".backends.immediate.ImmediateBackend"}}}}
del TENANTFAIR
"""

EVERY_COMMAND = """
from django.contrib.auth.models import User
from django.db import connections

call_command("check", databases=[ALIAS])
call_command("migrate", database=ALIAS, skip_checks=False)
call_command("migrate", database=ALIAS, check_unapplied=True)
call_command("makemigrations", check=True)
assert not [name for name in connections[ALIAS].introspection.table_names() if "tenantfair" in name]
User.objects.using(ALIAS).create(username="someone")
call_command("dumpdata", "--natural-primary", "--natural-foreign", database=ALIAS, output="dump.json")
call_command("flush", database=ALIAS, interactive=False)
call_command("loaddata", "dump.json", database=ALIAS)
assert User.objects.using(ALIAS).get().username == "someone"
call_command("migrate", "tenantfair", "zero", database=ALIAS)
"""

HOST_TESTS = """
from django.contrib.auth.models import User
from django.test import TestCase, TransactionTestCase

from tenantfair import runs
from tenantfair.backend import for_tenant
from tenantfair.exceptions import SchemaMismatch
from tenantfair.tenants import tenant
from tests.support.tasks import add


class Tasks(TransactionTestCase):
    serialized_rollback = True

    def test_tasks_run_at_once(self):
        with tenant("acme"):
            self.assertEqual(add.enqueue(1, 2).return_value, 3)
        self.assertEqual(for_tenant(add, "acme").enqueue(1, 2).return_value, 3)

    def test_a_run_is_refused_with_the_reason(self):
        with self.assertRaisesMessage(SchemaMismatch, "need postgresql"):
            runs.enqueue(add, args=[1, 2], tenant_id="acme")


class Admin(TestCase):
    def test_the_admin_leaves_the_app_out(self):
        self.client.force_login(User.objects.create_superuser("root"))
        self.assertNotContains(self.client.get("/admin/"), "tenantfair")
        for page in (
            "run", "run/1/change", "partition", "partition/add", "partition/overview", "dashboard", "policy"
        ):
            self.assertEqual(self.client.get(f"/admin/tenantfair/{page}/").status_code, 404, page)
"""


@pytest.mark.django_db(transaction=True)
def test_a_second_alias_even_with_a_router_that_allows_everything(tmp_path: Path) -> None:
    settings = f"""
        class Everywhere:
            def allow_migrate(self, db, app_label, **hints):
                return True

        DATABASES = {{"default": {postgresql()}, "side": {LITE}}}
        DATABASE_ROUTERS = [Everywhere()]
    """

    assert "no issues" in run(tmp_path, settings, "ALIAS = 'side'" + EVERY_COMMAND)


def test_sqlite_alone_with_the_immediate_backend(tmp_path: Path) -> None:
    printed = run(tmp_path, ALONE, "ALIAS = 'default'" + EVERY_COMMAND)

    assert "identified 1 issue" in printed
    assert "tenantfair.W001" in printed


@pytest.mark.parametrize("more", ["", "DATABASES['default']['TEST'] = {'MIGRATE': False}"])
def test_the_projects_tests_run_on_sqlite(tmp_path: Path, more: str) -> None:
    (tmp_path / "host_tests.py").write_text(HOST_TESTS)

    assert "Ran 3 tests" in run(tmp_path, ALONE + more, "call_command('test', 'host_tests')")


def test_our_immediate_backend_on_sqlite_needs_no_other_setting_and_gives_no_warning(tmp_path: Path) -> None:
    (tmp_path / "host_tests.py").write_text(HOST_TESTS)
    settings = ALONE + "TASKS['default']['BACKEND'] = 'tenantfair.immediate.ImmediateBackend'"

    printed = run(tmp_path, settings, "call_command('test', 'host_tests')")

    assert "Ran 3 tests" in printed
    assert "no issues" in printed


def test_the_backend_on_sqlite_is_one_error_and_no_warning(tmp_path: Path) -> None:
    code = "call_command('check', databases=['default'])"

    printed = run(tmp_path, f"DATABASES = {{'default': {LITE}}}", code, succeeds=False)

    assert '(tenantfair.E003) DATABASES["default"] is SQLite' in printed
    assert "identified 1 issue" in printed


def test_a_psycopg_that_cannot_be_loaded_is_named(tmp_path: Path) -> None:
    (tmp_path / "psycopg.py").write_text("raise ImportError('no pq wrapper available')")

    printed = run(tmp_path, ALONE, "", succeeds=False)

    assert "ImproperlyConfigured: tenantfair.E005" in printed.splitlines()[-1]
