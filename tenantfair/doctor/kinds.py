"""The kinds of findings. Their ids are stable, and docs/reference/doctor.md repeats their wording."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple


class Severity(StrEnum):
    """How bad a finding is, worst first.

    Grave: work is held up or lost, or a promise is broken. Wrong: a rule is broken, but no work waits.
    Worth a look: no rule is broken, but an operator should know.
    """

    GRAVE = "grave"
    WRONG = "wrong"
    LOOK = "worth a look"


class Kind(NamedTuple):
    severity: Severity
    meaning: str
    remedy: str


_FIX: Final = "Run `manage.py tenantfair_doctor --fix`."
_ROW: Final = 'See "Rows that break a rule" in the runbook.'

KINDS: Final = {
    # Within each severity, a report lists its findings in this order.
    "count_too_low": Kind(
        Severity.GRAVE,
        "A tenant's stored count of unfinished runs is too low, so its runs cannot start or cannot finish.",
        _FIX,
    ),
    "batch_miscounted": Kind(
        Severity.GRAVE,
        "A batch's row is missing or contradicts its runs, so its next stage starts too early or never.",
        f"{_FIX} It starts a stage that is due; a missing row comes back cancelled.",
    ),
    "serial_key_broken": Kind(
        Severity.GRAVE,
        "A serial key has no holder or several, so its runs never start or may overlap.",
        _FIX,
    ),
    "schema": Kind(
        Severity.GRAVE,
        "Something that this version needs in the schema is missing, disabled or not validated.",
        "Run `manage.py migrate tenantfair`, then `manage.py tenantfair_doctor --reinstall --fix`; for"
        ' what is left see "When objects are missing" in the runbook.',
    ),
    "function_body": Kind(
        Severity.GRAVE,
        "An installed SQL function differs from the one that this version ships.",
        "Run `manage.py tenantfair_doctor --reinstall`.",
    ),
    "policy_missing": Kind(
        Severity.GRAVE,
        "The policy row is gone, so nothing is claimed.",
        f"{_FIX} Then restart a worker, which writes the settings' cap into it.",
    ),
    "policy_extra": Kind(
        Severity.GRAVE,
        "There is more than one policy row.",
        "Delete all but the one in force, and restore the primary key and the constraint"
        " tenantfair_policy_shape.",
    ),
    "policy_shape": Kind(
        Severity.GRAVE,
        "The policy row holds an invalid value, so claims fail or apply wrong limits.",
        "Correct the row, and restore the constraint that was off.",
    ),
    "partition_missing": Kind(
        Severity.GRAVE,
        "A tenant has no row in tenantfair_partition, so its runs never start.",
        _FIX,
    ),
    "ring_position_missing": Kind(
        Severity.GRAVE,
        "A tenant has no place in the order of turns: its runs never start, and enqueues fail.",
        _FIX,
    ),
    "ring_position_wrong": Kind(
        Severity.GRAVE,
        "Tenants share a place in the order of turns, or have one that was never assigned.",
        'See "The order of turns" in the runbook.',
    ),
    "partition_shape": Kind(
        Severity.GRAVE,
        "A tenant has an invalid cap, weight, rate, burst, parent, backlog quota, queue option or version.",
        "Set the value again with `tenantfair.policy`, and restore the constraint if it is missing.",
    ),
    "identity_behind": Kind(
        Severity.GRAVE,
        "The next value of an identity column is in use, so the next new row of its table is refused.",
        _FIX,
    ),
    "identity_missing": Kind(
        Severity.GRAVE,
        "A table no longer numbers its rows by itself.",
        'Restore the identity of the column: see "The order of turns" in the runbook.',
    ),
    "unreadable_time": Kind(
        Severity.GRAVE,
        "A time is outside the years 1 to 9999, so claims that load the row fail.",
        _ROW,
    ),
    "unreadable_json": Kind(
        Severity.GRAVE,
        "A run's JSON has a number of over 4,300 digits or is nested 500 deep, so claims that load it fail.",
        _ROW,
    ),
    "run_lists": Kind(
        Severity.GRAVE,
        "A run's workers, errors or signals are not a JSON array, so claims that load it fail.",
        _ROW,
    ),
    "run_unreachable": Kind(
        Severity.GRAVE,
        "A run is neither due at any time nor claimed: it is never started.",
        _ROW,
    ),
    "run_due_and_claimed": Kind(
        Severity.GRAVE,
        "A claimed run is due as well: it can be started twice.",
        _ROW,
    ),
    "run_inert_holds": Kind(
        Severity.GRAVE,
        "A finished, waiting or poisoned run holds a wake time, a claim or a slot.",
        _ROW,
    ),
    "claim_shared": Kind(
        Severity.GRAVE,
        "Runs share a claim token, so that the holder of one could write to the other.",
        "Call `runs.interrupt()` for each of them.",
    ),
    "claim_unmarked": Kind(
        Severity.GRAVE,
        "A claimed run holds no slot: it counts towards no cap, and is not recovered.",
        "Call `runs.interrupt()` for each of them.",
    ),
    "policy_locked": Kind(
        Severity.GRAVE,
        "A session holds the policy row or its advisory lock, so no claim can run.",
        "End the session or the transaction: `SELECT pg_terminate_backend(pid)`, or ROLLBACK PREPARED.",
    ),
    "stalled": Kind(
        Severity.GRAVE,
        "Runs wait, and nothing moves, by the rule of `tenantfair_health`.",
        "If a session is named, end its transaction. Otherwise check that workers run for the queue, can"
        " write to this database and are not all busy with long tasks, and look"
        " for refused claims in their logs.",
    ),
    "queue_unserved": Kind(
        Severity.GRAVE,
        "A queue has had runs that could start for a while, and no live worker serves it.",
        "Start a worker with `--queue` for it or without `--queue`, or pause the queue.",
    ),
    "wakeup_lost": Kind(
        Severity.GRAVE,
        "Claims skip a tenant whose runs could start, because a write bypassed the triggers. The runs"
        " wait until a worker's periodic check finds them.",
        _FIX,
    ),
    "count_too_high": Kind(
        Severity.WRONG,
        "A tenant's stored count of unfinished runs is too high, so it never counts as idle.",
        _FIX,
    ),
    "notes_left": Kind(
        Severity.WRONG,
        "Transactions have ended without updating the counts of unfinished runs.",
        _FIX,
    ),
    "cursor_impossible": Kind(
        Severity.WRONG,
        "The record of whose turn is next is invalid.",
        "The next claim for its queues moves it; if it stays, check that workers run.",
    ),
    "scope_malformed": Kind(
        Severity.WRONG,
        "A stored tenant id is invalid, so no API can name it.",
        _ROW,
    ),
    "run_claim_pair": Kind(
        Severity.WRONG,
        "A claim has a token without a time, or a time without a token.",
        _ROW,
    ),
    "run_poison_shape": Kind(
        Severity.WRONG,
        "A run's poisoned_at, poison_reason and status contradict each other.",
        _ROW,
    ),
    "run_status": Kind(
        Severity.WRONG,
        "A run's status is unknown, or contradicts its finished_at.",
        _ROW,
    ),
    "run_tenant": Kind(
        Severity.WRONG,
        "A run's tenant id is the empty string.",
        _ROW,
    ),
    "run_counters": Kind(
        Severity.WRONG,
        "A run's attempts, abandons, failures, checkpoints or retry limit are below zero.",
        _ROW,
    ),
    "admission_parked": Kind(
        Severity.WRONG,
        "A run occupies a slot, but is neither claimed nor due.",
        "Call `runs.interrupt()` for each of them, or wait until they are due.",
    ),
    "claim_expired": Kind(
        Severity.WRONG,
        "Leases expired long ago, and no worker has recovered their runs.",
        "Check that a worker runs for their queue; it recovers expired claims. Where LEASE_RECOVERY is"
        " manual, reap them with `tenantfair_leases`.",
    ),
    "task_unknown": Kind(
        Severity.WRONG,
        "Unfinished runs name a task that this host cannot find; workers on such hosts give them back.",
        "Deploy the task, leave an alias under its old name, or cancel the runs.",
    ),
    "row_security": Kind(
        Severity.WRONG,
        "Row-level security is on, so that workers may not see every run.",
        "`ALTER TABLE ... DISABLE ROW LEVEL SECURITY`.",
    ),
    "tenant_misplaced": Kind(
        Severity.WRONG,
        "A tenant has unfinished runs or limits here, but DATABASE_FOR_TENANT names another database.",
        "Correct the map, or bring the tenant there with `manage.py tenantfair_move`.",
    ),
    "tenants_unchecked": Kind(
        Severity.LOOK,
        "Only some tenants were compared with DATABASE_FOR_TENANT.",
        "Nothing.",
    ),
    "schema_creators": Kind(
        Severity.LOOK,
        "Roles besides the owners may create in the schema, and so could make tenantfair's functions"
        " call their code.",
        "`REVOKE CREATE ON SCHEMA ... FROM ...`, unless you trust the role as you trust the owner of the"
        " tables.",
    ),
    "run_attempts": Kind(
        Severity.LOOK,
        "A run was started more often than the policy now allows; the next claim poisons it.",
        "Nothing, if MAX_ATTEMPTS was lowered.",
    ),
    "run_arguments": Kind(
        Severity.LOOK,
        "A run's args are not a JSON array or its kwargs not an object, so it will fail.",
        "Cancel the run and enqueue it again.",
    ),
    "tasks_unchecked": Kind(
        Severity.LOOK,
        "Only the most frequent task paths were checked.",
        "Nothing.",
    ),
    "old_snapshot": Kind(
        Severity.LOOK,
        "An old snapshot keeps vacuum from removing dead rows, which slows claims.",
        "End the transaction: `SELECT pg_terminate_backend(pid)`, ROLLBACK PREPARED, or drop the"
        " replication slot.",
    ),
    "recording_left": Kind(
        Severity.LOOK,
        "A recording of tenantfair_certify was left behind. It writes nothing any more, but costs each"
        " statement a little.",
        "`manage.py tenantfair_certify --clean`.",
    ),
    "move_unfinished": Kind(
        Severity.LOOK,
        "A tenant starts no runs here until its move from another database has finished.",
        "Run `manage.py tenantfair_move` for it, without `--hold-only`.",
    ),
    "left_behind": Kind(
        Severity.LOOK,
        "A tenant has moved to another database and still has unfinished runs here, where none starts.",
        "Switch the map in every process. Run `manage.py tenantfair_move` again; it says why runs stay.",
    ),
    "paused": Kind(
        Severity.LOOK,
        "A pause of the tenant, its parent, the queue or the database holds back runs that are due.",
        "Nothing, if the pause is intended; otherwise resume it.",
    ),
    "debt": Kind(
        Severity.LOOK,
        "A tenant or group has more runs in progress than its cap, as after the cap was lowered.",
        "Nothing: no run is admitted there until enough have ended.",
    ),
}

# The findings about the schema itself. With any of them, `repair()` refuses to work.
MISFITS: Final = frozenset({"schema", "function_body"})
# With any of these the claim's own functions may fail, so the doctor does not call them.
UNCLAIMABLE: Final = MISFITS | {"policy_extra", "policy_shape", "partition_shape", "ring_position_wrong"}
# With any of these the ages of runs cannot be computed, so the doctor does not look for stalls.
UNREADABLE: Final = frozenset({"unreadable_time", "run_claim_pair"})
