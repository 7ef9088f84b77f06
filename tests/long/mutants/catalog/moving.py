"""Mutants of the move of a tenant."""

from tests.long.mutants.mutant import Mutant, PythonFunction

MUTANTS = (
    Mutant(
        "move-receipt",
        "A batch is delivered once.",
        PythonFunction("tenantfair.moving.transfer._deliver", "receipt.get('batch') == batch['id']", "False"),
        "moving/test_transfer.py::test_a_forwarded_run_that_has_run_and_is_pruned_is_not_delivered_again",
    ),
    Mutant(
        "move-own-batch",
        "A receipt closes only its own batch.",
        PythonFunction("tenantfair.moving.transfer._delete", "batch['id'] != receipt['batch']", "False"),
        "moving/test_transfer.py::test_a_mover_that_was_overtaken_does_not_close_a_later_batch",
    ),
    Mutant(
        "move-frozen",
        "A copy that is being handed over does not change.",
        PythonFunction("tenantfair.runs.manage._locked", "run.moving_to is not None", "False"),
        "moving/test_transfer.py::test_a_run_on_both_sides_is_changed_and_read_on_the_target",
    ),
    Mutant(
        "move-release",
        "The target is released only when the source has no lease.",
        PythonFunction("tenantfair.moving.holds.release", "route.claimed().exists()", "False"),
        "moving/test_move.py::test_a_lease_that_is_renewed_at_the_last_moment_keeps_the_target_held",
    ),
    Mutant(
        "move-slots",
        "Admitted runs add no slots to those that the target has given out.",
        PythonFunction("tenantfair.moving.holds._hold", "not has_slots", "True"),
        "moving/test_move.py::test_a_run_that_has_a_slot_does_not_add_it_to_those_of_a_live_target",
    ),
)
