"""The shared event loop in real processes: a coroutine that blocks it costs only its own run and tenant."""

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_isolated_runs import first_error, marks

LOOP = "tenantfair-loop"


def place_of(stage, run_id):
    stage.until_completed(run_id)
    return stage.run(run_id)["result"]


@pytest.mark.parametrize("options", [(), ("--processes", "1")], ids=["alone", "supervised"])
def test_a_coroutine_that_blocks_past_its_limit_ends_with_its_process(make_stage, options):
    stage = make_stage(STOP_GRACE=1, LEASE_SECONDS=600)
    worker = stage.start_worker("--event-loop", *options)
    assert place_of(stage, *stage.enqueue("loop_tasks.apart"))["thread"] != LOOP
    begun = stage.folder / "begun"
    (neighbour,) = stage.enqueue("loop_tasks.wait_for_second_start", str(begun))
    until(begun.exists, "the neighbour starts")

    (guilty,) = stage.enqueue("loop_tasks.block", tenant="bad")

    assert place_of(stage, neighbour)["thread"] == LOOP
    assert (stage.run(neighbour)["errors"], marks(stage)) == ([], {})
    error = first_error(stage, guilty)
    assert error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    assert marks(stage, "bad") == {"block": "blocked"}
    assert f"Run {guilty} of tests.long.processes.loop_tasks.block blocks the event loop" in worker.said()
    assert place_of(stage, *stage.enqueue("loop_tasks.where", tenant="bad"))["thread"] != LOOP


@pytest.mark.parametrize(("concurrency", "is_often"), [(10, True), (1000, False)])
def test_garbage_is_collected_less_often_beside_many_coroutines(stage, concurrency, is_often):
    stage.start_worker("--event-loop", f"--concurrency={concurrency}")

    few, many = (place_of(stage, *stage.enqueue("loop_tasks.leave_cycles", n)) for n in (25_000, 250_000))

    assert (few > 0, many > 125_000) == (is_often, True)
