"""Mutants of the reap and of manual recovery."""

from tests.long.mutants.mutant import Mutant, PythonFunction, SqlFunction, SqlStatement

MUTANTS = (
    Mutant(
        "reap-fence",
        "A reap checks again under the lock that the lease has expired.",
        PythonFunction("tenantfair.leases.expired.find", ", claimed_at__lt=expired_before()", ""),
        "leases/test_races.py::test_a_write_between_the_search_and_the_lock_wins[heartbeat]",
    ),
    Mutant(
        "reap-last-attempt",
        "A reap poisons a run after as many starts as a claim does.",
        PythonFunction("tenantfair.leases.expired.find", ">= policy.max_attempts", "> policy.max_attempts"),
        "leases/test_prediction.py::test_a_reap_does_what_stale_predicts",
    ),
    Mutant(
        "reap-slot",
        "A reap frees the run's slot.",
        SqlStatement("reap_leases", "tenant_admitted_at = NULL,", ""),
        "leases/test_reaping.py::test_it_frees_the_slot_and_refuses_the_former_holder",
    ),
    Mutant(
        "reap-gates",
        "A reap checks the gates again once it holds the policy row.",
        PythonFunction("tenantfair.leases.reaping._reap_one", "reason := refusal(policy)", "reason := None"),
        "leases/test_races.py::test_a_reap_waits_for_a_change_of_the_policy_and_obeys_it",
    ),
    Mutant(
        "manual-claim",
        "With manual recovery no claim takes an expired lease over.",
        SqlFunction("tenantfair_cutoff", "p_recovery = 'manual'", "false"),
        "leases/test_manual.py::test_the_function_ignores_the_callers_cutoff_and_the_lease_keeps_its_slot",
    ),
    Mutant(
        "manual-release",
        "With manual recovery a run that has begun is not given back.",
        PythonFunction("tenantfair.runs.attempts.finishing._withheld", "or each.interrupted", ""),
        "leases/test_manual.py::test_the_other_outcomes_of_the_batch_are_stored",
    ),
)
