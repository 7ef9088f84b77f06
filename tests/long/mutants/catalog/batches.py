"""Mutants of batches."""

from tests.long.mutants.mutant import Mutant, PythonFunction, SqlFunction, SqlStatement

FLOW, COMMITS = "runs/batches/test_flow.py::", "runs/batches/test_commits.py::"

MUTANTS = (
    Mutant(
        "batch-waits",
        "The next stage waits for every member.",
        SqlFunction("tenantfair_fold_batches", "RETURNING unfinished <= 0", "RETURNING unfinished <= 1"),
        f"{COMMITS}test_outcomes_before_the_last_start_no_stage",
    ),
    Mutant(
        "batch-reports-once",
        "on_failure is inserted at most once.",
        SqlFunction(
            "tenantfair_advance_batch", "IF v_has_failed AND v_batch.reported_at IS NULL", "IF v_has_failed"
        ),
        f"{FLOW}test_a_member_that_fails_and_is_retried_gives_on_failure_once_and_then_the_next_stage_once",
    ),
    Mutant(
        "batch-cancelled",
        "Nothing follows a cancelled batch.",
        SqlFunction("tenantfair_advance_batch", "v_batch.cancelled_at IS NULL", "true"),
        f"{FLOW}test_nothing_follows_a_cancelled_batch",
    ),
    Mutant(
        "batch-late-members",
        "No member joins a stage that has ended.",
        SqlFunction("tenantfair_fold_batches", "v_sum.adds_to IS NOT NULL", "false"),
        f"{COMMITS}test_members_that_are_added_too_late_fail_their_commit",
    ),
    Mutant(
        "batch-lock-order",
        "A batch's row is locked after its tenant's count, even one that does not change.",
        SqlFunction("tenantfair_fold", "OR note.must_lock", ""),
        f"{COMMITS}test_a_cancel_that_cannot_mark_the_batch_cancels_no_member",
    ),
    Mutant(
        "batch-keeps-place",
        "A later stage starts before what was enqueued after its batch.",
        SqlFunction("tenantfair_insert_stage", "c_due_at)", "c_now)"),
        "runs/batches/test_place.py::test_every_stage_starts_before_a_later_batch",
    ),
    Mutant(
        "batch-keeps-results",
        "Pruning keeps the results of a batch that can be retried.",
        SqlStatement("prunable_members", "WHERE earlier.is_retried", "WHERE false"),
        "runs/batches/test_pruning.py::test_a_retried_batch_reads_every_result",
    ),
    Mutant(
        "chord-keeps-results",
        "Pruning keeps the members of an open chord.",
        PythonFunction("tenantfair.contrib.celery.pruning.still_needed", "task_id in unfinished", "False"),
        "contrib/celery/test_pruning.py::test_a_chord_keeps_a_member_on_another_database",
    ),
)
