"""Mutants of the counts of unfinished runs, and of the guards on the ring."""

from tests.long.mutants.mutant import Mutant, SqlFunction

MUTANTS = (
    Mutant(
        "count-insert",
        "Every unfinished run that one statement inserts is counted.",
        SqlFunction("tenantfair_run_inserted", "count(*) FILTER", "count(DISTINCT scope_key) FILTER"),
        "sql/test_counter_moves.py::test_copy_is_counted",
    ),
    Mutant(
        "count-delete",
        "A delete lowers the count.",
        SqlFunction("tenantfair_run_deleted", "WHERE finished_at IS NULL", "WHERE false"),
        "sql/test_counter_moves.py::test_insert_and_delete_count_only_unfinished_runs",
    ),
    Mutant(
        "count-update",
        "Every run that one statement finishes is counted.",
        SqlFunction("tenantfair_run_updated", "coalesce(v_since, 0) + v_delta", "v_delta"),
        "sql/test_counter_updates.py::test_mass_finish_of_one_tenant_is_two_notes",
    ),
    Mutant(
        "fold-sum",
        "The fold adds up all notes of its transaction.",
        SqlFunction(
            "tenantfair_fold",
            "coalesce(v_deltas[v_count], 0) + v_taken.delta",
            "greatest(v_deltas[v_count], v_taken.delta)",
        ),
        "sql/test_counter_updates.py::test_statements_of_one_transaction_add_up",
    ),
    Mutant(
        "fold-order",
        "The fold locks the counts in the order of their tenants.",
        SqlFunction(
            "tenantfair_fold",
            "-- step: count",
            "PERFORM FROM tenantfair_schedule WHERE scope_key = ANY (v_open)"
            " ORDER BY scope_key DESC FOR NO KEY UPDATE;",
        ),
        "sql/test_counter_locks.py::test_counters_are_taken_in_scope_order[finish]",
    ),
    Mutant(
        "fold-before-claim",
        "A claim sees what its own transaction has enqueued.",
        SqlFunction("tenantfair_lock_policy", "PERFORM tenantfair_fold();", "NULL;"),
        "claim/test_ring.py::test_claim_sees_what_its_own_transaction_enqueued_and_finished",
    ),
    Mutant(
        "guard-count",
        "Only the fold may change a count.",
        SqlFunction(
            "tenantfair_schedule_guard",
            "RAISE EXCEPTION 'unfinished_count",
            "RETURN NEW; RAISE EXCEPTION 'unfinished_count",
        ),
        "sql/test_ring.py::test_direct_write_of_another_count_is_refused",
    ),
    Mutant(
        "guard-position",
        "A ring position never changes.",
        SqlFunction(
            "tenantfair_schedule_guard",
            "RAISE EXCEPTION 'scope and",
            "RETURN NEW; RAISE EXCEPTION 'scope and",
        ),
        "sql/test_ring.py::test_scope_and_position_are_for_life",
    ),
    Mutant(
        "guard-delete",
        "A partition with unfinished runs cannot be deleted.",
        SqlFunction("tenantfair_schedule_guard", "OLD.unfinished_count > 0", "false"),
        "sql/test_ring.py::test_partition_with_unfinished_runs_cannot_be_deleted",
    ),
    Mutant(
        "guard-tenant",
        "A run never changes its tenant.",
        SqlFunction("tenantfair_run_updated", "NEW.tenant_id IS DISTINCT FROM OLD.tenant_id", "false"),
        "sql/test_counter_moves.py::test_run_never_changes_its_tenant",
    ),
    Mutant(
        "guard-truncate",
        "A TRUNCATE cannot leave counts without their runs.",
        SqlFunction(
            "tenantfair_truncate_guard", "EXISTS (SELECT FROM tenantfair_schedule WHERE in_ring)", "false"
        ),
        "sql/test_ring_truncate.py::test_truncate_may_empty_the_domain_but_never_contradict_it[False-run]",
    ),
)
