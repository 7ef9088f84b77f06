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
    id: str
    severity: Severity
    meaning: str
    remedy: str


_FIX: Final = "Run `manage.py tenantfair_doctor --fix`."
_ROW: Final = 'See "Rows that break a rule" in the runbook.'

KINDS: Final = {
    kind.id: kind
    for kind in (
        # Within each severity, a report lists its findings in this order.
        Kind(
            "count_too_low",
            Severity.GRAVE,
            "A tenant's stored count of unfinished runs is too low, so its runs cannot start or cannot"
            " finish.",
            _FIX,
        ),
        Kind(
            "batch_miscounted",
            Severity.GRAVE,
            "A batch's row is missing or contradicts its runs, so its next stage starts too early or never.",
            f"{_FIX} It starts a stage that is due; a missing row comes back cancelled.",
        ),
        Kind(
            "serial_key_broken",
            Severity.GRAVE,
            "A serial key has no holder or several, so its runs never start or may overlap.",
            _FIX,
        ),
        Kind(
            "schema",
            Severity.GRAVE,
            "Something that this version needs in the schema is missing, disabled or not validated.",
            "Run `manage.py migrate tenantfair`, then `manage.py tenantfair_doctor --reinstall --fix`; for"
            ' what is left see "When objects are missing" in the runbook.',
        ),
        Kind(
            "function_body",
            Severity.GRAVE,
            "An installed SQL function differs from the one that this version ships.",
            "Run `manage.py tenantfair_doctor --reinstall`.",
        ),
        Kind(
            "policy_missing",
            Severity.GRAVE,
            "The policy row is gone, so nothing is claimed.",
            f"{_FIX} Then restart a worker, which writes the settings' cap into it.",
        ),
        Kind(
            "policy_extra",
            Severity.GRAVE,
            "There is more than one policy row.",
            "Delete all but the one in force, and restore the primary key and the constraint"
            " tenantfair_policy_shape.",
        ),
        Kind(
            "policy_shape",
            Severity.GRAVE,
            "The policy row holds an invalid value, so claims fail or apply wrong limits.",
            "Correct the row, and restore the constraint that was off.",
        ),
        Kind(
            "partition_missing",
            Severity.GRAVE,
            "A tenant has no row in tenantfair_partition, so its runs never start.",
            _FIX,
        ),
        Kind(
            "ring_position_missing",
            Severity.GRAVE,
            "A tenant has no place in the order of turns: its runs never start, and enqueues fail.",
            _FIX,
        ),
        Kind(
            "ring_position_wrong",
            Severity.GRAVE,
            "Tenants share a place in the order of turns, or have one that was never assigned.",
            'See "The order of turns" in the runbook.',
        ),
        Kind(
            "partition_shape",
            Severity.GRAVE,
            "A tenant has an invalid cap, weight, rate, burst, parent, backlog quota, queue cap or version.",
            "Set the value again with `tenantfair.policy`, and restore the constraint if it is missing.",
        ),
        Kind(
            "identity_behind",
            Severity.GRAVE,
            "The next value of an identity column is in use, so the next new row of its table is refused.",
            _FIX,
        ),
        Kind(
            "identity_missing",
            Severity.GRAVE,
            "A table no longer numbers its rows by itself.",
            'Restore the identity of the column: see "The order of turns" in the runbook.',
        ),
        Kind(
            "unreadable_time",
            Severity.GRAVE,
            "A time is outside the years 1 to 9999, so claims that load the row fail.",
            _ROW,
        ),
        Kind(
            "unreadable_json",
            Severity.GRAVE,
            "A run's JSON has a number of over 4,300 digits or is nested 500 deep, so claims that load it"
            " fail.",
            _ROW,
        ),
        Kind(
            "run_lists",
            Severity.GRAVE,
            "A run's workers, errors or signals are not a JSON array, so claims that load it fail.",
            _ROW,
        ),
        Kind(
            "run_unreachable",
            Severity.GRAVE,
            "A run is neither due at any time nor claimed: it is never started.",
            _ROW,
        ),
        Kind(
            "run_due_and_claimed",
            Severity.GRAVE,
            "A claimed run is due as well: it can be started twice.",
            _ROW,
        ),
        Kind(
            "run_inert_holds",
            Severity.GRAVE,
            "A finished, waiting or poisoned run holds a wake time, a claim or a slot.",
            _ROW,
        ),
        Kind(
            "claim_shared",
            Severity.GRAVE,
            "Runs share a claim token, so that the holder of one could write to the other.",
            "Call `runs.interrupt()` for each of them.",
        ),
        Kind(
            "claim_unmarked",
            Severity.GRAVE,
            "A claimed run holds no slot: it counts towards no cap, and is not recovered.",
            "Call `runs.interrupt()` for each of them.",
        ),
        Kind(
            "policy_locked",
            Severity.GRAVE,
            "A session holds the policy row or its advisory lock, so no claim can run.",
            "End the session or the transaction: `SELECT pg_terminate_backend(pid)`, or ROLLBACK PREPARED.",
        ),
        Kind(
            "stalled",
            Severity.GRAVE,
            "Runs wait, and nothing moves, by the rule of `tenantfair_health`.",
            "If a session is named, end its transaction. Otherwise check that workers run for the queue, can"
            " write to this database and are not all busy with long tasks, and look"
            " for refused claims in their logs.",
        ),
        Kind(
            "queue_unserved",
            Severity.GRAVE,
            "A queue has had runs that could start for a while, and no live worker serves it.",
            "Start a worker with `--queue` for it or without `--queue`, or pause the queue.",
        ),
        Kind(
            "wakeup_lost",
            Severity.GRAVE,
            "Claims skip a tenant whose runs could start, because a write bypassed the triggers. The runs"
            " wait until a worker's periodic check finds them.",
            _FIX,
        ),
        Kind(
            "count_too_high",
            Severity.WRONG,
            "A tenant's stored count of unfinished runs is too high, so it never counts as idle.",
            _FIX,
        ),
        Kind(
            "notes_left",
            Severity.WRONG,
            "Transactions have ended without updating the counts of unfinished runs.",
            _FIX,
        ),
        Kind(
            "cursor_impossible",
            Severity.WRONG,
            "The record of whose turn is next is invalid.",
            "The next claim for its queues moves it; if it stays, check that workers run.",
        ),
        Kind(
            "scope_malformed",
            Severity.WRONG,
            "A stored tenant id is invalid, so no API can name it.",
            _ROW,
        ),
        Kind(
            "run_claim_pair",
            Severity.WRONG,
            "A claim has a token without a time, or a time without a token.",
            _ROW,
        ),
        Kind(
            "run_poison_shape",
            Severity.WRONG,
            "A run's poisoned_at, poison_reason and status contradict each other.",
            _ROW,
        ),
        Kind(
            "run_status",
            Severity.WRONG,
            "A run's status is unknown, or contradicts its finished_at.",
            _ROW,
        ),
        Kind(
            "run_tenant",
            Severity.WRONG,
            "A run's tenant id is the empty string.",
            _ROW,
        ),
        Kind(
            "run_counters",
            Severity.WRONG,
            "A run's attempts, abandons, failures, checkpoints or retry limit are below zero.",
            _ROW,
        ),
        Kind(
            "admission_parked",
            Severity.WRONG,
            "A run occupies a slot, but is neither claimed nor due.",
            "Call `runs.interrupt()` for each of them, or wait until they are due.",
        ),
        Kind(
            "claim_expired",
            Severity.WRONG,
            "Leases expired long ago, and no worker has recovered their runs.",
            "Check that a worker runs for their queue; it recovers expired claims. Where LEASE_RECOVERY is"
            " manual, reap them with `tenantfair_leases`.",
        ),
        Kind(
            "task_unknown",
            Severity.WRONG,
            "Unfinished runs name a task that this host cannot find; workers on such hosts give them back.",
            "Deploy the task, leave an alias under its old name, or cancel the runs.",
        ),
        Kind(
            "row_security",
            Severity.WRONG,
            "Row-level security is on, so that workers may not see every run.",
            "`ALTER TABLE ... DISABLE ROW LEVEL SECURITY`.",
        ),
        Kind(
            "tenant_misplaced",
            Severity.WRONG,
            "A tenant has unfinished runs or limits here, but DATABASE_FOR_TENANT names another database.",
            "Correct the map, or bring the tenant there with `manage.py tenantfair_move`.",
        ),
        Kind(
            "tenants_unchecked",
            Severity.LOOK,
            "Only some tenants were compared with DATABASE_FOR_TENANT.",
            "Nothing.",
        ),
        Kind(
            "schema_creators",
            Severity.LOOK,
            "Roles besides the owners may create in the schema, and so could make tenantfair's functions"
            " call their code.",
            "`REVOKE CREATE ON SCHEMA ... FROM ...`, unless you trust the role as you trust the owner of the"
            " tables.",
        ),
        Kind(
            "run_attempts",
            Severity.LOOK,
            "A run was started more often than the policy now allows; the next claim poisons it.",
            "Nothing, if MAX_ATTEMPTS was lowered.",
        ),
        Kind(
            "run_arguments",
            Severity.LOOK,
            "A run's args are not a JSON array or its kwargs not an object, so it will fail.",
            "Cancel the run and enqueue it again.",
        ),
        Kind(
            "tasks_unchecked",
            Severity.LOOK,
            "Only the most frequent task paths were checked.",
            "Nothing.",
        ),
        Kind(
            "old_snapshot",
            Severity.LOOK,
            "An old snapshot keeps vacuum from removing dead rows, which slows claims.",
            "End the transaction: `SELECT pg_terminate_backend(pid)`, ROLLBACK PREPARED, or drop the"
            " replication slot.",
        ),
        Kind(
            "recording_left",
            Severity.LOOK,
            "A recording of tenantfair_certify was left behind. It writes nothing any more, but costs each"
            " statement a little.",
            "`manage.py tenantfair_certify --clean`.",
        ),
        Kind(
            "move_unfinished",
            Severity.LOOK,
            "A tenant starts no runs here until its move from another database has finished.",
            "Run `manage.py tenantfair_move` for it, without `--hold-only`.",
        ),
        Kind(
            "left_behind",
            Severity.LOOK,
            "A tenant has moved to another database and still has unfinished runs here, where none starts.",
            "Switch the map in every process. Run `manage.py tenantfair_move` again; it says why runs stay.",
        ),
        Kind(
            "paused",
            Severity.LOOK,
            "A pause of the tenant, its parent, the queue or the database holds back runs that are due.",
            "Nothing, if the pause is intended; otherwise resume it.",
        ),
        Kind(
            "debt",
            Severity.LOOK,
            "A tenant or group has more runs in progress than its cap, as after the cap was lowered.",
            "Nothing: no run is admitted there until enough have ended.",
        ),
    )
}

# The findings about the schema itself. With any of them, `repair()` refuses to work.
MISFITS: Final = frozenset({"schema", "function_body"})
# With any of these the claim's own functions may fail, so the doctor does not call them.
UNCLAIMABLE: Final = MISFITS | {"policy_extra", "policy_shape", "partition_shape", "ring_position_wrong"}
# With any of these the ages of runs cannot be computed, so the doctor does not look for stalls.
UNREADABLE: Final = frozenset({"unreadable_time", "run_claim_pair"})
