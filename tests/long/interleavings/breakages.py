"""Broken controls: builds that each lack one lock, fence or nudge, and that the schedules must catch.

A control replaces one SQL function, one statement or one Django call. `case` names the race that catches it,
and `problem` is how the message begins.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from unittest.mock import patch

from django.db.models import QuerySet

from tenantfair.db import database
from tenantfair.sql import load, manifest
from tests.long.interleavings import gates
from tests.long.interleavings.stage import Stage
from tests.support.db import markers

Break = Callable[[Stage], AbstractContextManager[object]]


@dataclass(frozen=True)
class Breakage:
    rule: str
    case: str
    problem: str
    broken: Break


def with_body(name: str, body: str) -> str:
    """Return the definition of a shipped function with another body."""
    shipped = manifest.functions()[name]
    return shipped.definition.replace(shipped.body, body)


# The shipped statement, under another name, works out the nudges; a second one deletes all others.
SHIPPED_PARK = manifest.functions()["tenantfair_park"].definition.replace("tenantfair_park", "tests_park")
SPLIT_PARK = with_body(
    "tenantfair_park",
    """
    DECLARE
        c_reasons CONSTANT jsonb := tests_park(p_positions, p_policy, p_now, p_expired_before);
    BEGIN
        -- step: park
        DELETE FROM tenantfair_nudge
        WHERE ring_position = ANY (p_positions) AND xmin <> pg_current_xact_id()::xid;
        DELETE FROM tenantfair_alarm
        WHERE ring_position = ANY (p_positions) AND xmin <> pg_current_xact_id()::xid;
        RETURN c_reasons;
    END
    """,
)


def _installed(name: str, *definitions: str) -> Break:
    @contextmanager
    def broken(stage: Stage) -> Iterator[None]:
        try:
            for definition in definitions:
                markers.define(stage.control, definition)
            yield
        finally:
            gates.install(stage.control, name)

    return broken


def function(name: str, body: str) -> Break:
    """Replace the body of a function."""
    return _installed(name, gates.gated(with_body(name, body)))


def added(marker: str, statement: str) -> Break:
    """Add a statement to a function, before the gate at `marker`."""
    definition = markers.with_statement(marker, f"{statement}\n-- step: {marker}")
    return _installed(markers.functions_by_marker()[marker], gates.gated(definition))


def statement(name: str, old: str, new: str = "") -> Break:
    """Change a plain statement that `Database` runs."""

    def broken(stage: Stage) -> AbstractContextManager[object]:
        assert old in load(name), f"{name} has no {old!r}"
        text = load(name).replace(old, new)
        return patch.object(database, "statement", lambda wanted: text if wanted == name else load(wanted))

    return broken


def without_row_locks(stage: Stage) -> AbstractContextManager[object]:
    return patch.object(QuerySet, "select_for_update", lambda self, **_: self.all())


split_park = _installed("tenantfair_park", SHIPPED_PARK, gates.gated(SPLIT_PARK))
no_policy_lock = function(
    "tenantfair_lock_policy",
    """
    BEGIN
        SELECT stored.* INTO policy FROM tenantfair_policy AS stored;
        SELECT ctid INTO version FROM tenantfair_policy;
    END
    """,
)
# As if the runs were counted in the snapshot from before the wait: it misses later admissions.
stale_count = function(
    "tenantfair_admitted_since",
    """
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND pg_visible_in_snapshot(
        run.xmin::text::xid8, nullif(current_setting('tests.snapshot', true), '')::pg_snapshot
    ) IS NOT FALSE
    """,
)
_remember_snapshot = added(
    "wait_for_claims", "PERFORM set_config('tests.snapshot', pg_current_snapshot()::text, true);"
)


@contextmanager
def count_before_lock(stage: Stage) -> Iterator[None]:
    with _remember_snapshot(stage), stale_count(stage):
        yield


def silent(trigger: str) -> Break:
    return function(trigger, "BEGIN RETURN NULL; END")


LOST = "lost wake-up"

BREAKAGES = (
    Breakage("claims take the policy lock", "two claims, two tenants", "I18", no_policy_lock),
    Breakage(
        "the cursor moves",
        "two claims, two tenants",
        "I18",
        function("tenantfair_save_cursor", "BEGIN RETURN true; END"),
    ),
    Breakage("a cap is counted under the lock", "last slot, cap, enqueue", "I1 ", count_before_lock),
    Breakage("a group cap is counted under the lock", "last slot, group, enqueue", "I1 ", count_before_lock),
    Breakage("a queue cap is counted under the lock", "last slot, queue, enqueue", "I1 ", count_before_lock),
    Breakage(
        "a grant spends the tenant's token",
        "last token, tenant, claim",
        "claims that committed",
        function("tenantfair_spend", "BEGIN RETURN p_tenant.bucket_empty_at; END"),
    ),
    Breakage(
        "a grant spends the group's token",
        "last token, group, claim",
        "claims that committed",
        function("tenantfair_charge_groups", "BEGIN END"),
    ),
    *(
        Breakage(f"parking is one statement, beside {write}", f"parking, {write}", LOST, split_park)
        for write in ("enqueue", "future enqueue", "completed", "released", "resume", "leave")
    ),
    Breakage("a release nudges", "parking, released", LOST, silent("tenantfair_run_changed")),
    Breakage("a cap edit nudges", "parking, cap", LOST, silent("tenantfair_partition_changed")),
    Breakage("a default cap edit nudges", "parking, default cap", LOST, silent("tenantfair_policy_changed")),
    Breakage(
        "a claim reads the due alarms",
        "alarm, timer",
        "claims that committed",
        function("tenantfair_due_alarms", "SELECT * FROM tenantfair_alarm WHERE false"),
    ),
    Breakage(
        "joining a group waits for the tenant's commits",
        "regrouping, last finish",
        LOST,
        added("note_join", "RETURN NULL;"),
    ),
    Breakage(
        "a finish does not wait for a claim",
        "parking, completed",
        "B waited",
        added("lock_policy", "PERFORM FROM tenantfair_schedule FOR UPDATE;"),
    ),
    Breakage(
        "a finish is counted",
        "finish, completed",
        "I5",
        added("count", "EXIT WHEN 0 > ANY (v_deltas);"),
    ),
    Breakage(
        "counts are locked in one order",
        "crossed enqueues, known",
        "I25",
        added(
            "count",
            "PERFORM FROM tenantfair_schedule"
            " WHERE ring_position = 1 + current_setting('tests.session')::integer FOR UPDATE;",
        ),
    ),
    Breakage(
        "a completion is fenced by the claim token",
        "takeover, completed",
        "outcome: r1 | accepted",
        statement("complete_runs", "outcome.claim_token", "run.claim_token"),
    ),
    Breakage(
        "any outcome is fenced by the claim token",
        "takeover, failed",
        "outcome: r1 | accepted",
        statement("finish_runs", "AND run.claim_token = outcome.claim_token"),
    ),
    Breakage(
        "a heartbeat is fenced by the claim token",
        "heartbeat",
        "A had taken r1 over",
        statement("heartbeat_leases", "AND run.claim_token = held.claim_token"),
    ),
    Breakage(
        "a wait looks for its signal under the lock",
        "signal",
        "the run waits",
        statement("finish_runs", "jsonb_array_length(run.pending_signals) > outcome.consumed", "false"),
    ),
    Breakage(
        "a cancel locks the run that it reads",
        "finish and cancel, completed",
        "outcome: accepted | cancelled",
        without_row_locks,
    ),
)
