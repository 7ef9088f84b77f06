"""Mutants of `on_end`."""

from tests.long.mutants.mutant import Mutant, PythonFunction, SqlFunction

ENDS = "runs/successors/test_ends.py::"
EACH_KIND = f"{ENDS}test_each_kind_of_end_is_told_once_and_truthfully"

MUTANTS = (
    Mutant(
        "end-poisoned",
        "A run that is poisoned has ended.",
        SqlFunction("tenantfair_run_ended", "IF NEW.poisoned_at IS NOT NULL AND", "IF false AND"),
        EACH_KIND,
    ),
    Mutant(
        "end-once",
        "A later write to a finished run is no end.",
        SqlFunction("tenantfair_run_ended", " AND OLD.finished_at IS NULL", ""),
        EACH_KIND,
    ),
    Mutant(
        "end-expired",
        "An expiry is not told as a cancel.",
        SqlFunction("tenantfair_run_ended", "v_state := 'expired';", "NULL;"),
        EACH_KIND,
    ),
    Mutant(
        "end-order",
        "The ends of a run are told in order.",
        SqlFunction("tenantfair_run_ended", "tenantfair_end_key(NEW.run_id", "tenantfair_end_key(v_run_id"),
        f"{ENDS}test_the_ends_of_a_retried_run_are_told_in_order_even_if_the_first_needs_a_retry",
    ),
    Mutant(
        "end-locked",
        "An end does not overtake one that another worker has locked.",
        SqlFunction("tenantfair_follow_up_on", "CONTINUE WHEN v_next.id > (", "CONTINUE WHEN 0 > ("),
        f"{ENDS}test_the_ends_of_one_key_wait_for_each_other_and_for_no_other",
    ),
    Mutant(
        "end-before-backlog",
        "An end is told before its tenant's backlog.",
        SqlFunction("tenantfair_run_ended", "0) + 1)", "0))"),
        f"{ENDS}test_it_starts_before_its_tenants_backlog",
    ),
    Mutant(
        "end-spared",
        "A bulk cancel spares the runs of on_end tasks.",
        PythonFunction("tenantfair.runs.actions.selection.not_spared", "Q(followed_end__isnull=True)", "Q()"),
        f"{ENDS}test_a_bulk_cancel_spares_it_unless_it_names_the_task",
    ),
    Mutant(
        "end-moved",
        "A move waits for the ends that are not runs yet.",
        PythonFunction("tenantfair.moving.move._Move._send_runs", "return ends", "return 0"),
        "moving/test_ends.py::test_the_move_waits_for_an_end_that_a_worker_is_turning_into_a_run",
    ),
)
