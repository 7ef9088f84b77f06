"""Each function has one body, and every database gets it."""

import re
from hashlib import sha256
from pathlib import Path

import pytest

import tenantfair
from tenantfair import schema, sql
from tenantfair.migrations._functions import installation
from tenantfair.sql import manifest
from tests.support.releases import FUNCTIONS_BY_MIGRATION, LAST_MIGRATIONS, ROOT

PACKAGE = Path(schema.__file__).parent
FILES = list(PACKAGE.glob("sql/**/*.sql"))
HISTORY = {path.stem for path in FILES if path.parent.name == "history"}


def missed_change(changelog, last, digest, recorded):
    """Return what to do if a released database has applied the migration `last`, and lacks its text."""
    if last in recorded:
        return None if recorded[last] == digest else "add a migration"
    is_dated = re.search(rf"^## {re.escape(tenantfair.__version__)} - \d", changelog, re.MULTILINE)
    return f"record {last!r}: {digest!r}" if is_dated or last[:4] in LAST_MIGRATIONS.values() else None


def test_a_released_database_misses_no_change():
    """See "Changing a function" in internals/architecture.md."""
    changelog, digest = (ROOT / "CHANGELOG.md").read_text(), sha256(installation().encode()).hexdigest()[:16]

    assert missed_change(changelog, schema.shipped_migrations()[-1], digest, FUNCTIONS_BY_MIGRATION) is None


@pytest.mark.parametrize(
    ("date", "last", "recorded", "step"),
    [
        ("Unreleased", "0999_x", {}, None),
        ("2030-01-01", "0999_x", {}, "record '0999_x': 'edited'"),
        ("2030-01-01", "0999_x", {"0999_x": "edited"}, None),
        ("2030-01-01", "0999_x", {"0999_x": "released"}, "add a migration"),
        ("Unreleased", "0999_x", {"0999_x": "released"}, "add a migration"),
        ("Unreleased", "0029_x", {}, "record '0029_x': 'edited'"),
    ],
)
def test_that_holds_from_the_commit_that_dates_a_release(date, last, recorded, step):
    assert missed_change(f"## {tenantfair.__version__} - {date}", last, "edited", recorded) == step


def test_no_function_type_or_trigger_is_defined_twice():
    creation = r"^CREATE (?:OR REPLACE |CONSTRAINT )?(FUNCTION|PROCEDURE|TYPE|TRIGGER) (\w+)"
    texts = "".join(path.read_text() for path in FILES if path.parent.name != "certify")
    listed = {"FUNCTION": manifest.functions(), "TYPE": manifest.types(), "TRIGGER": manifest.triggers()}

    found = sorted(re.findall(creation, texts, re.MULTILINE))

    assert found == sorted((kind, name) for kind, names in listed.items() for name in names)


def test_no_file_names_a_former_function():
    former = set(re.findall(r"tenantfair_\w+", sql.load("former_functions"))) - manifest.functions().keys()
    texts = "".join(path.read_text() for path in FILES if path.stem != "former_functions")

    assert former.intersection(re.findall(r"\w+", texts)) <= manifest.types().keys()


def test_the_entry_points_include_the_functions_that_the_orm_calls():
    source = "".join(path.read_text() for path in PACKAGE.rglob("*.py"))
    called = manifest.functions().keys() & re.findall(r'(?:function="|SELECT )(tenantfair_\w+)', source)

    # The tables' defaults and constraints keep theirs.
    of_tables = {
        f"tenantfair_{name}" for name in ("actor", "next_turn", "new_run_id", "policy_shape", "run_shape")
    }
    assert {"tenantfair_expired_before"} <= called <= of_tables | manifest.entry_points()


def test_a_file_is_named_after_its_first_function():
    for file in sql.function_files():
        assert list(manifest.functions_of(file))[:1] == [file]


def test_no_file_hides_another_of_the_same_name():
    assert len({path.name for path in FILES}) == len(FILES)


@pytest.mark.parametrize(("of_migrations", "names"), [(True, HISTORY), (False, set(sql.statement_files()))])
def test_migrations_load_the_history_and_other_code_loads_the_statements(of_migrations, names):
    source = "\n".join(
        path.read_text(encoding="utf-8")
        for path in (*PACKAGE.rglob("*.py"), *FILES)
        if (path.parent.name in ("migrations", "history")) is of_migrations
    )
    named = set(re.findall(r'(?:"|\{\{ )([\w.]+)(?="| \}\})', source))

    assert named & (HISTORY | {*sql.statement_files()}) == names
