"""`make sql` turns an edit of a function's file into a migration with its reverse, or says why it cannot."""

import os
import shutil
import subprocess
import sys

import pytest
from django.db import connections

from tenantfair import schema
from tests.sql import writer
from tests.support.db.domains import scratch_domain
from tests.support.db.snapshot import ROOT, dump


def function(name, body="SELECT 1"):
    header = f"CREATE OR REPLACE FUNCTION {name}(p_a integer) RETURNS integer LANGUAGE sql STABLE"
    return f"{header}\nAS ${name}$ {body} ${name}$;"


TRIGGER = "CREATE OR REPLACE TRIGGER t AFTER INSERT ON runs EXECUTE FUNCTION f();"
INSTALLED = "\n".join([function("f"), TRIGGER, "CREATE TYPE pair AS (x text, y text);"])


def steps(text, script=INSTALLED):
    return writer.steps(script, writer.defined_in({"file": text}))


def test_a_comment_outside_a_function_needs_no_migration():
    assert steps("-- Why.\n" + INSTALLED.replace("x text,", "x text, -- the first\n")) == {}


@pytest.mark.parametrize(
    ("statement", "old", "new"),
    [(function("f"), "1", "2"), (function("f"), "STABLE", "VOLATILE COST 5"), (TRIGGER, "INSERT", "DELETE")],
    ids=["body", "volatility", "trigger"],
)
def test_only_what_was_edited_is_replaced_and_restored(statement, old, new):
    assert steps(INSTALLED.replace(old, new)) == {"functions": ([statement.replace(old, new)], [statement])}


def test_new_functions_come_in_an_earlier_migration_and_after_those_that_they_call():
    caller, trigger = function("a", "SELECT b(1)"), TRIGGER.replace(" t ", " u ")

    assert list(steps("\n".join([INSTALLED, trigger, caller, function("b")])).items()) == [
        ("new_functions", ([function("b"), caller], ["DROP FUNCTION a;", "DROP FUNCTION b;"])),
        ("functions", ([trigger], ["DROP TRIGGER u ON runs;"])),
    ]


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("p_a integer", "p_a bigint", "add one with a new name"),
        ("RETURNS integer", "RETURNS text", "add one with a new name"),
        ("STABLE", "STABLE SET jit = off", "add one with a new name"),
        ("STABLE", "STABLE SECURITY DEFINER", "add one with a new name"),
        (function("f"), "", "No file defines the function f"),
        (TRIGGER, function("f"), "a second time"),
        ("ON runs", "ON others", "trigger t is new or has changed"),
        ("OR REPLACE TRIGGER", "CONSTRAINT TRIGGER", "trigger t is new or has changed"),
        ("y text", "y date", "type pair is new or has changed"),
        ("$f$", "$$", "dollar tag"),
        (TRIGGER, "CREATE INDEX ON runs (id);", "has 'CREATE INDEX"),
    ],
)
def test_what_cannot_be_replaced_is_refused(old, new, reason):
    with pytest.raises(writer.Refused, match=reason):
        steps(INSTALLED.replace(old, new))


def test_a_migration_written_by_hand_ends_the_refusal():
    by_hand = "DROP TRIGGER t ON runs; DROP FUNCTION f(integer); ALTER TYPE pair DROP ATTRIBUTE y;"

    assert steps("CREATE TYPE pair AS (x text);", f"{INSTALLED}\n{by_hand}") == {}


class Copy:
    """A copy of the package, in which all of today's migrations count as released."""

    def __init__(self, folder):
        self.folder = folder
        shutil.copytree(ROOT / "tenantfair", folder / "tenantfair")
        self.released = schema.shipped_migrations()
        self.home = folder / "tenantfair/sql/audit/tenantfair_audit.sql"
        self.original = self.home.read_text()

    def run(self, code):
        env = os.environ | {"PYTHONPATH": str(ROOT)}
        return subprocess.check_output([sys.executable, "-c", code], cwd=self.folder, env=env, text=True)

    def set_actor(self, body, helper=""):
        before, _, after = self.original.split("$tenantfair_actor$")
        self.home.write_text("$tenantfair_actor$".join([before, body, after]) + helper)

    def write(self):
        return self.run(f"from tests.sql import writer; writer.main({self.released})").splitlines()

    def added(self):
        paths = (path.relative_to(self.folder) for path in self.folder.rglob("0*") if path.suffix != ".pyc")
        return sorted(str(path) for path in paths if not (ROOT / path).exists())


MIGRATE = """
import django
from django.conf import settings
settings.configure(INSTALLED_APPS=["tenantfair"], DATABASES={{"default": {database!r}}})
django.setup()
from django.db import connection
from tenantfair import doctor, schema
from tests.support.db.domains import migrate
from tests.support.db.snapshot import dump

assert schema.problems()
migrate("default")
migrated = dump("default")
assert schema.problems() == []
assert "function_body" not in [finding.id for finding in doctor.examine().findings]
assert doctor.reinstall() == []
assert dump("default") == migrated
print(*connection.cursor().execute("SELECT tenantfair_actor()").fetchone())
migrate("default", {back!r})
"""


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_an_edit_is_migrated_forwards_and_back_and_leaves_nothing_when_it_is_undone(tmp_path):
    copy = Copy(tmp_path)
    last = copy.released[-1]
    stem = f"{int(last[:4]) + 1:04}_functions"

    copy.set_actor("SELECT 'first'")
    copy.write()
    assert copy.added() == [
        f"tenantfair/migrations/{stem}_fits_{last[-4:]}.py",
        f"tenantfair/sql/history/{stem}.reverse.sql",
        f"tenantfair/sql/history/{stem}.sql",
    ]
    copy.set_actor("SELECT 'second'")
    assert copy.write() == [f"wrote tenantfair/sql/history/{stem}.sql"]

    copy.set_actor("SELECT tenantfair_helper(21)::text", function("tenantfair_helper", "SELECT 2 * p_a"))
    copy.write()
    with scratch_domain("tf_edited") as alias:
        before = dump(alias).partition("-- ROW")[0]
        assert copy.run(MIGRATE.format(database=connections[alias].settings_dict, back=last)) == "42\n"
        assert dump(alias).partition("-- ROW")[0] == before

    copy.home.write_text(copy.original)
    copy.write()
    assert copy.added() == []


@pytest.mark.slow
def test_a_released_migration_is_followed_and_not_rewritten(tmp_path):
    copy = Copy(tmp_path)
    copy.set_actor("SELECT 'first'")
    copy.write()
    first = {path: (tmp_path / path).read_text() for path in copy.added()}
    copy.released.append((tmp_path / min(first)).stem)

    copy.set_actor("SELECT 'second'")
    copy.write()

    assert {path: (tmp_path / path).read_text() for path in first} == first
    module, reverse, forward = ((tmp_path / path).read_text() for path in copy.added() if path not in first)
    assert copy.released[-1] in module
    assert "'first'" in reverse
    assert "'second'" in forward
