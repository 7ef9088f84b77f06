"""Mutants of the move of a tenant."""

from tests.long.mutants.mutant import Mutant, PythonFunction

MUTANTS = (
    Mutant(
        "move-receipt",
        "A shipment is delivered once.",
        PythonFunction(
            "tenantfair.moving.transfer._deliver", "receipt.get('batch') == shipment['id']", "False"
        ),
        "moving/test_transfer.py::test_a_forwarded_run_that_has_run_and_is_pruned_is_not_delivered_again",
    ),
    Mutant(
        "move-own-batch",
        "A receipt closes only its own shipment.",
        PythonFunction("tenantfair.moving.transfer._delete", "shipment['id'] != receipt['batch']", "False"),
        "moving/test_transfer.py::test_a_mover_that_was_overtaken_does_not_close_a_later_shipment",
    ),
    Mutant(
        "move-frozen",
        "A copy that is being handed over does not change.",
        PythonFunction("tenantfair.runs.actions.single._locked", "run.moving_to is not None", "False"),
        "moving/test_transfer.py::test_a_run_on_both_sides_is_changed_and_read_on_the_target",
    ),
    Mutant(
        "move-release",
        "The target is released only when the source has no lease.",
        PythonFunction("tenantfair.moving.holds.release", "route.claimed().exists()", "False"),
        "moving/test_move.py::test_the_target_is_not_released_while_the_source_has_a_lease",
    ),
    Mutant(
        "move-slots",
        "Admitted runs add no slots to those that the target has given out.",
        PythonFunction("tenantfair.moving.holds._hold", "not has_slots", "True"),
        "moving/test_move.py::test_a_run_that_has_a_slot_does_not_add_it_to_those_of_a_live_target",
    ),
    Mutant(
        "move-map-first",
        "A run that is enqueued ahead of its tenant's move does not start there.",
        PythonFunction(
            "tenantfair.runs.enqueuing.moved_tenants.Arrival.writing", "not self._elsewhere", "True"
        ),
        "moving/test_any_order.py::test_a_key_that_is_enqueued_in_a_transaction_gets_a_start_after_its_commit",
    ),
    Mutant(
        "move-edit",
        "An edit on the held target applies on the source.",
        PythonFunction("tenantfair.policy.tenants._databases_of", "(using, home)", "(using, None)"),
        "moving/test_admin.py::test_a_pause_on_the_held_target_stops_the_source",
    ),
    Mutant(
        "move-run-id",
        "A run id is looked up on the databases that the tenant has left.",
        PythonFunction(
            "tenantfair.runs.enqueuing.moved_tenants.Arrival._require_unused", "raise RunExists(used)", "pass"
        ),
        "moving/test_roles.py::test_the_web_role_enqueues_reads_and_acts_on_many_runs",
    ),
    Mutant(
        "move-repeats",
        "An id that was enqueued on both sides runs once.",
        PythonFunction("tenantfair.moving.move._Move._send_and_release", "self.result.held", "False"),
        "moving/test_any_order.py::test_an_id_that_two_maps_enqueue_at_the_same_moment_runs_once",
    ),
)
