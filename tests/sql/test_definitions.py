"""The editable SQL files say what a migrated database has, and only migrations load the history."""

import re
from pathlib import Path

import pytest
from django.db import connection

from tenantfair import schema, sql
from tenantfair.sql import manifest
from tests.sql import writer
from tests.sql.test_released_migrations import names_to_pin
from tests.support.db.retired import RETIRED_FUNCTIONS
from tests.support.db.snapshot import dump

PACKAGE = Path(schema.__file__).parent
FILES = list(PACKAGE.glob("sql/**/*.sql"))
HISTORY = {path.stem for path in FILES if path.parent == writer.HISTORY}

# Functions that a table's constraint or default calls cannot be dropped; they are replaced.
DROPS = """
SELECT format('DROP FUNCTION %s CASCADE;', p.oid::regprocedure), 1
FROM pg_proc AS p
WHERE pronamespace = current_schema()::regnamespace AND starts_with(proname, 'tenantfair_')
    AND NOT EXISTS (SELECT FROM pg_depend WHERE refobjid = p.oid AND classid <> 'pg_trigger'::regclass)
UNION ALL
SELECT format('DROP TYPE %s;', string_agg(relname, ', ')), 2
FROM pg_class
WHERE relnamespace = current_schema()::regnamespace AND starts_with(relname, 'tenantfair_') AND relkind = 'c'
ORDER BY 2
"""


def test_the_migrations_have_every_edit():
    assert list(writer.outdated()) == [], "run `make sql`"


@pytest.mark.django_db
def test_the_editable_files_create_the_functions_triggers_and_types_of_a_migrated_database():
    migrated = dump("default")
    texts = "".join(map(sql.load, sql.function_files()))
    types = {match["name"]: match[0] for match in writer.CREATIONS["type"].finditer(texts)}
    functions = {name: function.definition for name, function in manifest.functions().items()}

    with connection.cursor() as cursor:
        cursor.execute(DROPS)
        cursor.execute("".join(statement for statement, _ in cursor.fetchall()))
        statements = [
            # A type with fields of our other types comes after those.
            *sorted(types.values(), key=lambda text: text.count("tenantfair_")),
            *manifest.in_creation_order(functions),
            *manifest.triggers().values(),
        ]
        cursor.execute(sql.pinned("\n".join(statements)))

    assert dump("default").splitlines() == migrated.splitlines()


def test_no_editable_file_names_a_retired_function():
    texts = "".join(path.read_text(encoding="utf-8") for path in FILES if path.parent != writer.HISTORY)

    assert RETIRED_FUNCTIONS.isdisjoint(re.findall(r"\w+", texts))


def test_a_file_is_named_after_its_first_function():
    for file in sql.function_files():
        assert list(manifest.functions_of(file))[:1] == [file]


def test_no_file_hides_another_of_the_same_name():
    assert len({path.name for path in FILES}) == len(FILES)


def test_migrations_load_the_whole_history_and_nothing_else():
    loaded = names_to_pin(schema.shipped_migrations())

    assert {name.removesuffix(".sql") for name in loaded if name.endswith(".sql")} == HISTORY
    assert HISTORY.isdisjoint(sql.function_files())


def test_other_code_loads_every_statement_and_nothing_of_the_history():
    source = "\n".join(
        path.read_text(encoding="utf-8")
        for path in (*PACKAGE.rglob("*.py"), *FILES)
        if path.parent not in {writer.MIGRATIONS, writer.HISTORY} and path != Path(manifest.__file__)
    )
    named = set(re.findall(r'(?:"|\{\{ )([\w.]+)(?="| \}\})', source))
    others = {path.stem for path in FILES}.difference(sql.function_files())

    assert others & named == others - HISTORY
