"""Code that runs with the owner's rights is documented, and gives a role without grants no way to write."""

import re
from contextlib import suppress

import pytest
from django.db import DatabaseError, ProgrammingError, connection, transaction

from tenantfair import runs
from tenantfair.db import Database, sqlstates
from tenantfair.models import Run
from tenantfair.runs.successors import follow_ups
from tenantfair.sql import manifest
from tests.runs.batches.support import batch_of
from tests.runs.enqueuing.test_backlog import debounced
from tests.support.docs_pages import ROOT, code, table
from tests.support.factories import claim, policy_in_force
from tests.support.tasks import add

FUNCTIONS = manifest.functions()
CATALOG = """
    SELECT proname, prorettype = 'trigger'::regtype, proargtypes::regtype[]::text[] FROM pg_proc
    WHERE prosecdef AND pronamespace = current_schema()::regnamespace
"""


def run_as_owner():
    """Return the SECURITY DEFINER functions and all that they call, directly or not."""
    found = [name for name, function in FUNCTIONS.items() if "SECURITY DEFINER" in function.header]
    for name in found:
        called = set(re.findall(r"(\w+)\s*\(", re.sub("--.*", "", FUNCTIONS[name].body)))
        found += sorted(called & FUNCTIONS.keys() - {*found})
    return found


def test_each_function_that_the_owner_runs_pins_its_path():
    """PL/pgSQL resolves the types of variables once in a session, by the path of the first call.

    Any role can make that call. A function in SQL is parsed anew, by the path that it inherits.
    """
    headers = {name: FUNCTIONS[name].header for name in run_as_owner()}
    assert "tenantfair_own_delta" in headers
    # A claim calls this one for many members, so it is spared the cost. It must have no variables.
    assert "DECLARE" not in FUNCTIONS["tenantfair_holds_slots"].body
    del headers["tenantfair_holds_slots"]
    assert not [
        name
        for name, header in headers.items()
        if re.search("SECURITY DEFINER|LANGUAGE plpgsql", header)
        and "SET search_path FROM CURRENT" not in header
    ]


def documented():
    """Return by function what SECURITY.md says that its caller needs."""
    rows = table(ROOT / "SECURITY.md", "Functions with the owner's rights")
    return {name: row[-1] for row in rows for name in code(row[0])}


@pytest.fixture
def cursor(transactional_db):
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE tf_stranger")
        yield cursor
        cursor.execute("RESET ROLE; DROP OWNED BY tf_stranger; DROP ROLE tf_stranger")


def test_the_security_page_lists_the_functions_of_the_catalog(cursor):
    found = {name: is_trigger for name, is_trigger, _ in cursor.execute(CATALOG)}

    assert {name: "fire" in needs for name, needs in documented().items()} == found


def test_a_role_without_grants_is_refused_as_documented_or_writes_nothing(cursor):
    batch_id = batch_of("a")
    for _ in range(2):
        holder = runs.enqueue(add, args=[1], tenant_id="acme", unique_key="one")
    # A free key and an absorbed enqueue leave a follow-up to create.
    Run.objects.filter(run_id=holder).update(unique_key=None)
    samples = {
        "bigint[]": "{1}",
        "text": "acme",
        "text[]": "{acme}",
        "uuid": batch_id,
        "uuid[]": f"{{{batch_id}}}",
        "jsonb": "[]",
        "timestamp with time zone": "infinity",
    }
    refused = set()
    cursor.execute("SET ROLE tf_stranger")

    for name, _, types in cursor.execute(f"{CATALOG} AND prorettype <> 'trigger'::regtype").fetchall():
        arguments = ", ".join(f"'{samples.get(each, 0)}'::{each}" for each in types)
        try:
            with transaction.atomic():
                before = written(cursor)
                cursor.execute(f"SELECT {name}({arguments})")
                assert written(cursor) == before, name
        except DatabaseError as error:
            refused.add((name, sqlstates.is_denied(error)))

    assert refused == {(name, True) for name, needs in documented().items() if code(needs)}
    cursor.execute("RESET ROLE")
    assert follow_ups.create_all(Database("default")) == 1


def written(cursor):
    return cursor.execute(
        "SELECT sum(n_tup_ins + n_tup_upd + n_tup_del) FROM pg_stat_xact_user_tables"
    ).fetchone()


@pytest.mark.parametrize("columns", ["status", "scope_key", "serial_key", "scope_key, serial_key"])
def test_a_role_sees_tenants_and_serial_keys_only_if_it_may_read_those_columns(cursor, columns):
    def seen(source):
        with suppress(ProgrammingError):
            return str(cursor.execute(f"SELECT * FROM {source}").fetchall())
        return ""

    policy_in_force()
    stopping = runs.enqueue(add, args=[1], tenant_id="acme", serial_key="ada@example.com")
    claim()
    runs.cancel(stopping)
    for _ in range(2):
        runs.enqueue(debounced, args=[1], tenant_id="acme")
    cursor.execute(f"GRANT SELECT ({columns}) ON tenantfair_run TO tf_stranger; SET ROLE tf_stranger")

    for source in ("tenantfair_place", "tenantfair_handovers()"):
        shown = [value in seen(source) for value in ("acme", "ada@example.com")]
        assert shown == [columns == "scope_key, serial_key"] * 2
    assert ("acme" in seen("tenantfair_absorbed_ids('{}')")) == ("scope_key" in columns)


def test_no_trigger_function_fires_for_a_table_of_another_role(cursor):
    cursor.execute("SET ROLE tf_stranger; CREATE TEMP TABLE own (scope_key text)")

    for name in [name for name, is_trigger, _ in cursor.execute(CATALOG) if is_trigger]:
        cursor.execute(
            f"CREATE OR REPLACE TRIGGER own AFTER INSERT ON own FOR EACH ROW EXECUTE FUNCTION {name}()"
        )
        with pytest.raises(DatabaseError, match=r"fires for .* alone"):
            cursor.execute("INSERT INTO own VALUES ('acme')")
