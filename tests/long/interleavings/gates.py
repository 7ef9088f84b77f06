"""Gates: points at which a session under test pauses, one at each marker of the current SQL functions.

A gate does nothing unless the session names it in `tests.gates`. Otherwise it sends a NOTICE and waits for an
advisory lock that the stage holds. Its number comes from a sequence, which a rollback does not reset.
"""

from __future__ import annotations

from typing import Any

import psycopg

from tenantfair.sql import manifest
from tests.support.db import markers

# A gate's advisory lock is this class plus the session's number, and the parity of the gate's number. Two
# locks alternate, so that the stage can open one before the session waits for it.
LOCK_CLASS = 7310

# A claim loops until it is done; a transaction pauses at one gate at most this often.
MOST_STOPS = 2

CLAIM = ("lock_policy", "plan", "plan_loans", "pick", "lock_member", "lock_run", "lease", "park")
FOLD = ("new_partitions", "count", "new_partition", "nudge", "folded")

GATE = f"""
CREATE UNLOGGED SEQUENCE IF NOT EXISTS tests_gate_0;
CREATE UNLOGGED SEQUENCE IF NOT EXISTS tests_gate_1;
CREATE UNLOGGED SEQUENCE IF NOT EXISTS tests_gate_2;
CREATE OR REPLACE FUNCTION tests_gate(p_point text) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '0' AS $$
DECLARE
    v_session integer;
    v_number bigint;
    v_passed text[];
BEGIN
    IF p_point = ANY (string_to_array(current_setting('tests.gates', true), ',')) THEN
        v_passed := string_to_array(current_setting('tests.passed', true), ',');
        IF cardinality(array_positions(v_passed, p_point)) >= {MOST_STOPS} THEN
            RETURN true;
        END IF;
        PERFORM set_config('tests.passed', array_to_string(v_passed || p_point, ','), true);
        v_session := current_setting('tests.session');
        v_number := nextval(('tests_gate_' || v_session)::regclass);
        RAISE NOTICE 'gate % %', p_point, v_number;
        PERFORM pg_advisory_lock({LOCK_CLASS} + v_session, (v_number % 2)::integer);
        PERFORM pg_advisory_unlock({LOCK_CLASS} + v_session, (v_number % 2)::integer);
    END IF;
    RETURN true;
END $$;
CREATE OR REPLACE FUNCTION tests_gate_row() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM tests_gate('row');
    RETURN NEW;
END $$;
"""

# Pauses a statement that has locked a run and has not written it yet.
ROW_GATE = (
    "CREATE OR REPLACE TRIGGER tests_gate_row BEFORE UPDATE ON tenantfair_run"
    " FOR EACH ROW EXECUTE FUNCTION tests_gate_row()"
)
NO_ROW_GATE = "DROP TRIGGER IF EXISTS tests_gate_row ON tenantfair_run"

# The stage decides how long a claim waits for a lock, so the claim's own 250 ms must not end the wait.
_WAITS = ("wait_for_claims", "wait_for_policy")
_WAIT = "PERFORM set_config('lock_timeout', '1h', true) WHERE current_setting('tests.gates', true) <> '';"


def gated(definition: str) -> str:
    """Return a function's definition with a gate at each of its markers."""
    for marker in markers.markers_in(definition):
        statement = _WAIT if marker in _WAITS else f"PERFORM tests_gate('{marker}');"
        definition = markers.with_statement(marker, statement, definition)
    return definition


def install(session: psycopg.Connection[Any], *names: str) -> None:
    """Install the shipped functions of these names, by default all that have a marker, with their gates."""
    for name in names or set(markers.functions_by_marker().values()):
        markers.define(session, gated(manifest.functions()[name].definition))
