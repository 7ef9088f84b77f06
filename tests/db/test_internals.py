"""Each undocumented part of another package is listed, and either exists or has a fallback that works."""

import ast
import re
from pathlib import Path
from types import SimpleNamespace

import psycopg
import pytest
from django.core.checks import run_checks
from django.db import connection

from tenantfair.db import internals
from tenantfair.worker import Worker

pytestmark = pytest.mark.django_db(transaction=True)

SOURCE = Path(internals.__file__)
# Documented in spite of the underscore: by Python, then by Django.
DOCUMENTED = {"_asdict", "_current_frames", "_exit", "_fields", "_getframe", "_make", "_replace"}
DOCUMENTED |= {"_base_manager", "_default_manager", "_meta", "_state"}


def test_the_parts_without_a_fallback_exist():
    assert internals.describe_missing() == []
    # Django sets this one when it connects, which the system check must not do.
    connection.ensure_connection()
    assert hasattr(connection, "isolation_level")


@pytest.mark.parametrize(
    "path",
    ["django.db.models.QuerySet._raw_delete", "asgiref.sync._restore_context", "django.forms.ModelForm"],
)
def test_the_system_check_and_a_starting_worker_name_what_a_library_has_lost(monkeypatch, caplog, path):
    monkeypatch.delattr(path)

    (message,) = run_checks(tags=["tenantfair"], databases=[])

    assert (message.id, f" {path}," in message.msg) == ("tenantfair.W012", True)
    assert Worker(until_idle=True, listen=False).run() == 0
    assert path in caplog.text


def test_a_name_that_is_only_assigned_is_missed_too(monkeypatch):
    original = psycopg.Connection.__init__

    def renaming(self, *args):
        original(self, *args)
        del self._adapters

    monkeypatch.setattr(psycopg.Connection, "__init__", renaming)

    assert "psycopg.Connection._adapters" in "".join(internals.describe_missing())


def test_no_private_name_is_imported_from_a_library_without_an_upper_bound():
    imported = [
        f"{node.module}.{each.name}"
        for path in SOURCE.parents[1].rglob("*.py")
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.ImportFrom)
        for each in node.names
    ]

    assert [name for name in imported if re.match(r"(?!tenantfair|celery).*\._(?!_)", name)] == []


def test_every_private_name_of_another_package_is_listed():
    used, ours = set(), set()
    for path in SOURCE.parents[1].rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef):
                ours.add(node.name)
            elif isinstance(node, ast.Attribute):
                (ours if getattr(node.value, "id", "") in ("self", "cls") else used).add(node.attr)
    private = {name for name in used - ours if re.match(r"_(?!_|tenantfair)", name)}
    listed = " ".join(path.read_text() for path in SOURCE.parents[1].rglob("internals.py"))

    assert private - DOCUMENTED - set(re.findall(r"\w+", listed)) == set()


@pytest.mark.parametrize(
    "state", [{}, {"run_on_commit": [print], "savepoint_ids": []}], ids=["gone", "changed"]
)
def test_commit_hooks_of_another_shape_are_not_merged(state):
    assert internals.last_commit_hook(SimpleNamespace(**state)) == (None, False)


def test_a_pool_is_closed_by_the_public_method_when_the_registry_is_gone():
    closed = []

    internals.discard_pool(SimpleNamespace(close_pool=lambda: closed.append(True)))

    assert closed
