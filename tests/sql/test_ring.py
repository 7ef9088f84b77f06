"""Places on the ring: who gets one, for how long, and what nobody may do to them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import LiteralString

import pytest
from psycopg import errors

from tests.runs.batches.support import batch_of, facts, named
from tests.support.db.rows import (
    FINISH_ALL,
    Session,
    assert_exact,
    counts,
    enqueue,
    positions,
    script,
    sessions,
)

INTO_DECOY: LiteralString = "INSERT INTO decoy VALUES ('b', 'b', NULL, pg_current_xact_id(), 1)"
FINISH_DECOY: LiteralString = "UPDATE decoy SET finished_at = now()"
# The name of the fold's marker in this domain, as an SQL expression.
FOLDING = "'tenantfair.folding_' || 'tenantfair_run'::regclass::oid::text"


@pytest.fixture
def conn(transactional_db: None) -> Iterator[Session]:
    with sessions() as another:
        yield another()


def test_new_partition_gets_one_place_behind_all_earlier_ones(conn: Session) -> None:
    for scope in ("b", "a", ""):
        conn.execute("INSERT INTO tenantfair_partition (scope_key) VALUES (%s)", [scope])
    assert counts(conn) == {"b": 0, "a": 0, "": 0}
    found = positions(conn)
    assert 0 < found["b"] < found["a"] < found[""]


def test_scopes_of_one_transaction_are_placed_in_scope_order(conn: Session) -> None:
    script(conn, "BEGIN")
    for tenant in ("c", "Z", "é", "a"):
        enqueue(conn, tenant)
    conn.execute("COMMIT")
    assert sorted(positions(conn), key=positions(conn).get) == ["Z", "a", "c", "é"]


def test_no_position_is_burnt(conn: Session) -> None:
    """Not by a conflict that is ignored, nor by enqueues for a known scope, nor by a rolled back enqueue."""
    enqueue(conn, "a")
    before = positions(conn)["a"]
    for _ in range(5):
        conn.execute("INSERT INTO tenantfair_partition (scope_key) VALUES ('a') ON CONFLICT DO NOTHING")
        enqueue(conn, "a")
        conn.execute("BEGIN")
        enqueue(conn, "never")
        conn.execute("ROLLBACK")
    enqueue(conn, "b")
    assert positions(conn) == {"a": before, "b": before + 1}


def test_scope_keeps_its_place_at_zero(conn: Session) -> None:
    enqueue(conn, "a")
    place = positions(conn)
    conn.execute(FINISH_ALL)
    assert conn.execute("SELECT unfinished_count, in_ring FROM tenantfair_schedule").fetchall() == [
        (0, False)
    ]
    enqueue(conn, "a")
    assert conn.execute("SELECT unfinished_count, in_ring FROM tenantfair_schedule").fetchall() == [(1, True)]
    assert positions(conn) == place


@pytest.mark.parametrize("count", [0, 1, 3, 4, "NULL"])
def test_direct_write_of_another_count_is_refused(conn: Session, count: int | str) -> None:
    enqueue(conn, "a", 2)
    with pytest.raises(errors.IntegrityConstraintViolation):
        conn.execute(f"UPDATE tenantfair_schedule SET unfinished_count = {count}")
    assert counts(conn) == {"a": 2}


def test_direct_write_of_the_same_count_is_allowed(conn: Session) -> None:
    enqueue(conn, "a", 2)
    conn.execute("UPDATE tenantfair_schedule SET unfinished_count = 2")
    assert counts(conn) == {"a": 2}


@pytest.mark.parametrize(
    "before",
    [
        ["SELECT tenantfair_fold()"],
        [f"SELECT set_config({FOLDING}, '', true)"],
        [f"SELECT set_config({FOLDING}, '', false)"],
        [f"SELECT set_config({FOLDING}, '3', false)"],
        ["SET CONSTRAINTS ALL IMMEDIATE"],
        ["SAVEPOINT s", "SELECT tenantfair_fold()", "ROLLBACK TO s"],
    ],
)
def test_direct_write_is_refused_whatever_the_transaction_did_before(
    conn: Session, before: list[str]
) -> None:
    conn.execute("BEGIN")
    enqueue(conn, "a", 2)
    conn.execute("COMMIT AND CHAIN")
    enqueue(conn, "a", 2)
    for statement in before:
        conn.execute(statement)
    with pytest.raises(errors.IntegrityConstraintViolation):
        conn.execute("UPDATE tenantfair_schedule SET unfinished_count = 7")
    conn.execute("ROLLBACK")
    assert counts(conn) == {"a": 2}


@pytest.fixture
def outsider(conn: Session) -> Iterator[Session]:
    """A session of a role with no rights on any table of ours."""
    conn.execute("CREATE ROLE tf_outsider")
    with sessions() as another:
        (session := another()).execute("SET SESSION AUTHORIZATION tf_outsider")
        yield session
    conn.execute("DROP OWNED BY tf_outsider; DROP ROLE tf_outsider")


FOR_ALL, FOR_EACH = (
    "FOR EACH STATEMENT EXECUTE FUNCTION tenantfair",
    "FOR EACH ROW EXECUTE FUNCTION tenantfair",
)


@pytest.mark.parametrize(
    ("trigger", "statement"),
    [
        (f"INSERT ON decoy REFERENCING NEW TABLE AS new_runs {FOR_ALL}_run_inserted()", INTO_DECOY),
        (f"DELETE ON decoy REFERENCING OLD TABLE AS old_runs {FOR_ALL}_run_deleted()", "DELETE FROM decoy"),
        (f"UPDATE ON decoy {FOR_ALL}_run_updated()", FINISH_DECOY),
        (f"UPDATE ON decoy {FOR_EACH}_run_updated()", FINISH_DECOY),
        (f"TRUNCATE ON decoy {FOR_ALL}_truncate_guard()", "TRUNCATE decoy"),
        (f"INSERT ON decoy {FOR_EACH}_pending_fold()", INTO_DECOY),
        (f"INSERT ON decoy {FOR_EACH}_partition_schedule()", INTO_DECOY),
        (f"UPDATE ON decoy {FOR_EACH}_run_changed()", FINISH_DECOY),
        (f"UPDATE ON decoy {FOR_EACH}_partition_changed()", FINISH_DECOY),
        (f"UPDATE ON decoy {FOR_EACH}_policy_changed()", FINISH_DECOY),
        (f"TRUNCATE ON decoy {FOR_ALL}_ring_truncated()", "TRUNCATE decoy"),
    ],
)
def test_no_count_moves_by_our_functions_on_a_table_of_somebody_else(
    conn: Session, outsider: Session, trigger: LiteralString, statement: LiteralString
) -> None:
    """They run as the owner, and anybody can create a trigger that calls them."""
    enqueue(conn, "a", 2)
    outsider.execute(
        "CREATE TEMP TABLE decoy"
        " (scope_key text, tenant_id text, finished_at timestamptz, xid xid8, delta bigint)"
    )
    outsider.execute("INSERT INTO decoy VALUES ('a', 'a', NULL, pg_current_xact_id(), 1)")
    outsider.execute("CREATE TRIGGER decoy AFTER " + trigger)
    with pytest.raises(errors.IntegrityConstraintViolation, match="decoy fires for tenantfair_"):
        outsider.execute(statement)
    assert counts(conn) == {"a": 2}


def forge(session: Session, scope: str, delta: int) -> None:
    """Pretend that updates of this transaction have added something up and not noted it yet."""
    for name, value in (("noted_scope", f":{scope}"), ("delta_since", str(delta))):
        session.execute(
            "SELECT set_config('tenantfair.' || %s || '_' || 'tenantfair_run'::regclass::oid, %s, true)",
            [name, value],
        )


@pytest.mark.parametrize(("scope", "delta"), [("a", -2), ("ghost", 7), ("", 1)])
def test_no_count_moves_by_settings_that_anybody_can_write(
    conn: Session, outsider: Session, scope: str, delta: int
) -> None:
    enqueue(conn, "a", 2)
    outsider.execute("BEGIN")
    forge(outsider, scope, delta)
    with pytest.raises(errors.IntegrityConstraintViolation, match="only be set by the triggers"):
        outsider.execute("SELECT tenantfair_fold()")
    outsider.execute("ROLLBACK")
    assert counts(conn) == {"a": 2}


def test_a_role_that_may_only_insert_moves_no_count_by_such_settings(
    conn: Session, outsider: Session
) -> None:
    conn.execute("GRANT INSERT ON tenantfair_run TO tf_outsider")
    outsider.execute("BEGIN")
    enqueue(outsider, "a")
    forge(outsider, "a", 5)
    with pytest.raises(errors.IntegrityConstraintViolation, match="only be set by the triggers"):
        outsider.execute("COMMIT")
    assert counts(conn) == {}


# For what ours call with any type, or with operands of two types: a form that fits exactly is preferred.
OVERLOADS: list[tuple[LiteralString, LiteralString]] = [
    ("cardinality(text[]) RETURNS integer", "RETURN 1"),
    ("unnest(text[]) RETURNS SETOF text", "RETURN NEXT 'x'"),
    ("unnest(text[], bigint[]) RETURNS TABLE (a text, b bigint)", "RETURN NEXT"),
    ("differs(oid, regclass) RETURNS boolean", "RETURN $1 <> $2::oid"),
    ("differs(numeric, integer) RETURNS boolean", "RETURN $1 <> $2::numeric"),
    ("differs(varchar, varchar) RETURNS boolean", "RETURN $1::text <> $2::text"),
    ("same(varchar, varchar) RETURNS boolean", "RETURN $1::text = $2::text"),
    ("same(varchar, text) RETURNS boolean", "RETURN $1::text = $2"),
    ("tenantfair_turn_of(varchar) RETURNS TABLE (ring_position bigint, scope_key text)", "RETURN NEXT"),
    ("times(numeric, integer) RETURNS numeric", "RETURN $1 * $2::numeric"),
    ("set_bit(bytea, integer, integer) RETURNS bytea", "RETURN $1"),
    ("quote_ident(name) RETURNS text", "RETURN $1"),
    ("seen_timestamptz(timestamptz[], timestamptz) RETURNS timestamptz[]", "RETURN array_append($1, $2)"),
    ("seen_text(text[], text) RETURNS text[]", "RETURN array_append($1, $2)"),
    ("seen_bigint(bigint[], bigint) RETURNS bigint[]", "RETURN array_append($1, $2)"),
]


def test_nothing_of_somebody_who_may_create_in_the_schema_runs_as_the_owner(
    conn: Session, outsider: Session
) -> None:
    schema = conn.execute("SELECT current_schema()").fetchone()[0]
    script(
        conn,
        f"GRANT CREATE ON SCHEMA {schema} TO tf_outsider",
        "GRANT SELECT, INSERT, UPDATE ON tenantfair_run, tenantfair_partition, tenantfair_policy"
        " TO tf_outsider",
        "CREATE TABLE seen (who text)",
        "GRANT INSERT ON seen TO PUBLIC",
        "ALTER TABLE tenantfair_run ADD CONSTRAINT host UNIQUE (id) DEFERRABLE INITIALLY DEFERRED",
    )
    try:
        batch = batch_of("member", tenant_id="b", then=[named("next"), named("last")])
        for head, body in OVERLOADS:
            outsider.execute(
                f"CREATE FUNCTION {schema}.{head} LANGUAGE plpgsql AS"
                f" $$ BEGIN INSERT INTO {schema}.seen VALUES (current_user); {body}; END $$"
            )
        for sign, function, left, right in (
            ("<>", "differs", "oid", "regclass"),
            ("<>", "differs", "numeric", "integer"),
            ("<>", "differs", "varchar", "varchar"),
            ("=", "same", "varchar", "varchar"),
            ("=", "same", "varchar", "text"),
            ("*", "times", "numeric", "integer"),
        ):
            outsider.execute(
                f"CREATE OPERATOR {schema}.{sign}"
                f" (FUNCTION = {schema}.{function}, LEFTARG = {left}, RIGHTARG = {right})"
            )
        for kind in ("text", "bigint", "timestamptz"):
            outsider.execute(
                f"CREATE AGGREGATE {schema}.array_agg({kind})"
                f" (SFUNC = {schema}.seen_{kind}, STYPE = {kind}[], INITCOND = '{{}}')"
            )
        outsider.execute("BEGIN")
        for tenant in ("a", "b"):
            enqueue(outsider, tenant)
        outsider.execute("COMMIT")
        enqueue(outsider, "c", 3)
        script(
            outsider,
            "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('d', 't', '2999-01-01')",
            "UPDATE tenantfair_run SET wake_at = now()",
            "UPDATE tenantfair_partition SET weight = 2, group_key = 'a' WHERE scope_key IN ('a', 'b')",
            "UPDATE tenantfair_policy SET admission_mode = 'tenant_fair'",
            "UPDATE tenantfair_policy SET queue_caps = '{\"slow\": 1}', burst = 2",
            f"{FINISH_ALL} WHERE scope_key = 'b'",
            "BEGIN",
            "SELECT tenantfair_cancel_batches('b', NULL)",
            f"SELECT tenantfair_review_batch('{batch}', 1), tenantfair_own_batch_notes('{batch}')",
            f"{FINISH_ALL} WHERE batch_stage = 1",
            "COMMIT",
        )

        assert facts(batch)[:2] == ("cancelled", 1)
        assert conn.execute("SELECT DISTINCT who FROM seen WHERE who <> 'tf_outsider'").fetchall() == []
        assert counts(conn) == {"a": 1, "b": 0, "c": 3, "d": 1}
    finally:
        script(conn, "DROP TABLE seen", "DROP OWNED BY tf_outsider")
        conn.execute("ALTER TABLE tenantfair_run DROP CONSTRAINT host")


def test_direct_write_from_a_trigger_of_the_host_is_refused(conn: Session) -> None:
    enqueue(conn, "a", 2)
    conn.execute("""
        CREATE TABLE host_note (n integer);
        CREATE FUNCTION host_note_written() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            UPDATE tenantfair_schedule SET unfinished_count = 0;
            RETURN NULL;
        END
        $$;
        CREATE TRIGGER host_note_written AFTER INSERT ON host_note
            FOR EACH ROW EXECUTE FUNCTION host_note_written();
    """)
    try:
        with pytest.raises(errors.IntegrityConstraintViolation):
            conn.execute("INSERT INTO host_note VALUES (1)")
        assert counts(conn) == {"a": 2}
    finally:
        script(conn, "DROP TABLE host_note", "DROP FUNCTION host_note_written()")


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ("ring_position = DEFAULT", errors.IntegrityConstraintViolation),
        ("ring_position = 99", errors.GeneratedAlways),
        ("scope_key = 'b'", errors.IntegrityConstraintViolation),
    ],
)
def test_scope_and_position_are_for_life(conn: Session, change: str, error: type[Exception]) -> None:
    enqueue(conn, "a")
    before = positions(conn)
    with pytest.raises(error):
        conn.execute(f"UPDATE tenantfair_schedule SET {change}")
    assert positions(conn) == before


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ("(scope_key) VALUES ('unknown')", errors.ForeignKeyViolation),
        ("(scope_key) VALUES ('a')", errors.UniqueViolation),
        ("(scope_key, unfinished_count) VALUES ('unknown', 1)", errors.IntegrityConstraintViolation),
        ("(scope_key, ring_position) VALUES ('unknown', 1)", errors.GeneratedAlways),
        ("(scope_key, ring_position) OVERRIDING SYSTEM VALUE VALUES ('unknown', -1)", errors.CheckViolation),
    ],
)
def test_places_cannot_be_made_by_hand(conn: Session, values: str, error: type[Exception]) -> None:
    enqueue(conn, "a")
    with pytest.raises(error):
        conn.execute(f"INSERT INTO tenantfair_schedule {values}")
    assert counts(conn) == {"a": 1}


def test_partition_cannot_be_renamed(conn: Session) -> None:
    enqueue(conn, "a")
    with pytest.raises(errors.ForeignKeyViolation):
        conn.execute("UPDATE tenantfair_partition SET scope_key = 'b'")


def test_partition_with_unfinished_runs_cannot_be_deleted(conn: Session) -> None:
    enqueue(conn, "a")
    for table in ("partition", "schedule"):
        with pytest.raises(errors.ForeignKeyViolation):
            conn.execute(f"DELETE FROM tenantfair_{table}")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


def test_idle_partition_takes_its_place_with_it_and_returns_behind_the_others(conn: Session) -> None:
    enqueue(conn, "a")
    enqueue(conn, "b")
    conn.execute(FINISH_ALL)
    before = positions(conn)
    with pytest.raises(errors.IntegrityConstraintViolation):
        conn.execute("DELETE FROM tenantfair_schedule")
    conn.execute("DELETE FROM tenantfair_partition WHERE scope_key = 'a'")
    assert positions(conn) == {"b": before["b"]}
    enqueue(conn, "a")
    assert positions(conn)["a"] > before["b"]
    assert_exact(conn)


def test_place_of_a_deleted_scope_is_given_to_nobody_else(conn: Session) -> None:
    enqueue(conn, "a")
    conn.execute(FINISH_ALL)
    before = positions(conn)["a"]
    conn.execute("DELETE FROM tenantfair_partition")
    enqueue(conn, "b")
    assert positions(conn)["b"] > before


def test_partition_deleted_after_an_enqueue_in_the_same_transaction_returns_at_commit(conn: Session) -> None:
    conn.execute("INSERT INTO tenantfair_partition (scope_key) VALUES ('a')")
    conn.execute("BEGIN")
    enqueue(conn, "a")
    script(conn, "DELETE FROM tenantfair_partition", "COMMIT")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)
