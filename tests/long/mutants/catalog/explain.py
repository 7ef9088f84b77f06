"""Mutants of the explanation of a wait."""

from tests.long.mutants.mutant import Mutant, PythonFunction, SqlFunction

MUTANTS = (
    Mutant(
        "explain-admitted",
        "A cap or a rate is not the reason why an admitted run waits.",
        SqlFunction("tenantfair_holding_limit", "p_run.tenant_admitted_at IS NOT NULL", "false"),
        "runs/explanation/test_diagnosis.py::test_a_run_that_was_given_back_keeps_its_slot_and_is_not_held_by_the_cap",
    ),
    Mutant(
        "explain-ahead",
        "The runs ahead are counted beyond the tenant's free slots.",
        SqlFunction("tenantfair_runs_ahead", "p_tenant.max_active := 2147483647;", ""),
        "runs/explanation/test_diagnosis.py::test_runs_ahead_go_by_priority_and_are_counted_to_a_limit",
    ),
    Mutant(
        "explain-borrower",
        "A borrower is promised no bound.",
        SqlFunction("tenantfair_starts_before", ">= v_owner.weight", "> v_owner.weight"),
        "runs/explanation/test_diagnosis.py::test_the_bound_counts_weights_and_is_given_only_where_it_holds",
    ),
    Mutant(
        "explain-limited-staff",
        "Limited staff see no numbers of other tenants in an explanation.",
        PythonFunction("tenantfair.admin.base.mixins._visible_part", "not access.is_limited", "True"),
        "admin/base/test_mixins.py::test_limited_staff_get_the_reason_without_names_and_counts_of_others",
    ),
)
