"""A coroutine that blocks the shared event loop is named, and the others do not pay for it."""

import time

from tenantfair import runs
from tenantfair.worker import Worker
from tests.support.worker_parts import GATES, running, until
from tests.worker.loop import tasks
from tests.worker.loop.support import TIMEOUT, end_of, enqueue, gate, records


def test_it_is_named_and_uses_up_only_its_own_time(configure, caplog):
    configure(STOP_GRACE=600)
    blocked, first, second = gate(), gate(), gate()
    neighbours = [enqueue(tasks.wait_within_limit, first), enqueue(tasks.wait_within_own_limit, second)]
    guilty = enqueue(tasks.block_past_limit, blocked, first, second, tenant="bad")

    with running(Worker()):
        GATES.wait(f"{blocked} reached")
        began = time.monotonic()
        until(lambda: time.monotonic() > began + 2, "the time limits of all have passed")
        until(lambda: records(caplog, "run_timed_out") and records(caplog, "loop_blocked"), "it is noticed")
        for each in (first, second, blocked):
            GATES[each].set()
        assert list(map(end_of, [guilty, *neighbours])) == [["failed", TIMEOUT], ["completed"], ["completed"]]

    assert {record.run_id for record in records(caplog, "run_timed_out")} == {str(guilty)}
    (named,) = [
        each for each in records(caplog, "loop_blocked") if getattr(each, "run_id", "") == str(guilty)
    ]
    assert "block_past_limit blocks the event loop, at " in named.getMessage()


def test_a_cancelled_neighbour_is_not_taken_for_stuck_and_a_loop_that_stays_blocked_is_replaced(
    configure, caplog
):
    configure(STOP_GRACE=0.5, FREEZE_TIMEOUT=3)
    blocked, first, second = gate(), gate(), gate()
    neighbour, cancelled = enqueue(tasks.wait, first), enqueue(tasks.wait, second)
    guilty = enqueue(tasks.block, blocked, first, second, tenant="bad")

    with running(Worker()):
        GATES.wait(f"{blocked} reached")
        runs.cancel(cancelled)
        GATES[first].set()
        assert end_of(neighbour) == ["completed"]
        GATES[f"{first} passed"].clear()
        GATES[blocked].set()
        assert end_of(guilty) == ["completed"]
        GATES.wait(f"{first} cancelled")

    assert not GATES[f"{first} passed"].is_set(), "its first attempt has gone on after the second"
    assert (len(records(caplog, "loop_abandoned")), records(caplog, "task_stuck")) == (1, [])
