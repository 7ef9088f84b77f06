"""Each undocumented part of another package is listed, and either exists or has a fallback that works."""

import ast
import re
from argparse import ArgumentParser
from io import StringIO
from pathlib import Path
from types import SimpleNamespace

import pytest
from asgiref import sync
from django.core.management.base import OutputWrapper
from django.db import connection, router
from django.db.models import Model, QuerySet, deletion
from django.db.models.sql import Query, where
from django.dispatch import Signal
from django.forms import ModelForm
from django.utils import autoreload

from tenantfair.compat import TaskResult
from tenantfair.db import internals
from tenantfair.models import Run

pytestmark = pytest.mark.django_db(transaction=True)

SOURCE = Path(internals.__file__)
# Documented in spite of the underscore: by Python, then by Django.
DOCUMENTED = {"_asdict", "_current_frames", "_exit", "_fields", "_getframe", "_make", "_replace"}
DOCUMENTED |= {"_base_manager", "_default_manager", "_meta", "_state"}


def test_the_parts_without_a_fallback_exist():
    connection.ensure_connection()
    owners = {
        "connection": connection,
        "session": connection.connection,
        "schema_editor": connection.schema_editor(),
        "router": router,
        "QuerySet": QuerySet,
        "Query": Query(Run),
        "where": where,
        "deletion": deletion,
        "Model": Model,
        "ModelForm": ModelForm,
        "OutputWrapper": OutputWrapper(StringIO()),
        "TaskResult": TaskResult,
        "autoreload": autoreload,
        "ArgumentParser": ArgumentParser(),
        "Signal": Signal,
        "asgiref": sync,
        "AsyncToSync": sync.AsyncToSync,
        "SyncToAsync": sync.SyncToAsync,
    }
    rows = [line.split() for line in re.findall(r"^    (.+)$", internals.__doc__, re.MULTILINE)]

    assert {owner for owner, *_ in rows} == owners.keys()
    assert [
        (owner, name) for owner, *names in rows for name in names if not hasattr(owners[owner], name)
    ] == []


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
