"""Mutants of the bulk actions and of the removal of a tenant."""

from tests.long.mutants.mutant import Mutant, PythonFunction

MUTANTS = (
    Mutant(
        "bulk-no-filter",
        "A bulk action needs a filter.",
        PythonFunction("tenantfair.runs.actions.selection.select", "(not filters)", "False"),
        "runs/actions/test_bulk.py::test_a_bad_filter_or_none_is_refused",
    ),
    Mutant(
        "bulk-lost-tenant",
        "With tenants, a bulk action must name one, or all of them.",
        PythonFunction(
            "tenantfair.runs.actions.bulk._change_matching", "get_settings().has_tenants", "False"
        ),
        "runs/actions/test_bulk.py::test_without_a_tenant_nothing_is_selected_whoever_calls",
    ),
    Mutant(
        "bulk-recheck",
        "A batch changes only the runs that still match.",
        PythonFunction(
            "tenantfair.runs.actions.bulk._Action._matching", "self.runs.filter", "Run.objects.filter"
        ),
        "runs/actions/test_bulk.py::test_a_run_that_stops_matching_is_left_alone",
    ),
    Mutant(
        "bulk-skip-locked",
        "A locked run holds back no other run of its batch.",
        PythonFunction(
            "tenantfair.runs.actions.bulk._Action._matching", "skip_locked=True", "skip_locked=False"
        ),
        "runs/actions/test_bulk.py::test_a_locked_run_is_skipped_and_tried_again[False]",
    ),
    Mutant(
        "bulk-one-run-per-key",
        "Of several failed runs with one unique key, one is retried.",
        PythonFunction("tenantfair.runs.actions.bulk._Action._with_free_keys", "taken.add(key)", "pass"),
        "runs/actions/test_bulk.py::test_a_failed_run_whose_key_is_taken_is_skipped_and_a_dry_run_predicts_it",
    ),
    Mutant(
        "removal-spares-running",
        "Removing a tenant does not cancel a run whose lease is live.",
        PythonFunction("tenantfair.runs.actions.removal._Removal._cancel", "self.idle", "self.unfinished"),
        "runs/actions/test_removal.py::test_running_work_is_left_to_end_and_nothing_new_starts",
    ),
)
