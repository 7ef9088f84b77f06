"""When the supervisor kills a worker, and when it waits for it."""

import math

import pytest

from tenantfair.worker.supervision.kills import Vitals, reason_to_kill

NOW = 1000.0
# A worker with the default settings.
ALIVE = Vitals(
    now=NOW,
    alive_at=NOW,
    silent_seconds=0.0,
    unhindered_seconds=0.0,
    stops=[math.inf],
    stop_grace=3.0,
    freeze_timeout=60.0,
    stopped_at=math.inf,
    drain_timeout=25.0,
    drain_deadline=None,
    is_finished=False,
    must_finish=False,
)


def holding_the_gil(seconds):
    return ALIVE._replace(alive_at=NOW - seconds, silent_seconds=seconds, unhindered_seconds=seconds)


def without_a_processor(seconds):
    return holding_the_gil(seconds)._replace(unhindered_seconds=0.1)


def after_a_pause_of_the_machine(seconds):
    return holding_the_gil(2)._replace(alive_at=NOW - seconds)


CASES = {
    "it is alive": (ALIVE, {}, None),
    "it is alive, and a task is stuck": (ALIVE, {"stops": [NOW - 30]}, None),
    # Time limits and lost runs
    "a long C call has no limit": (holding_the_gil(59), {}, None),
    "a C call is within the grace of its limit": (holding_the_gil(10), {"stops": [NOW - 2]}, None),
    "a C call has outlasted that grace": (holding_the_gil(10), {"stops": [NOW - 4]}, "frozen"),
    "that is so beside a task that may not be cut off": (
        holding_the_gil(10),
        {"stops": [NOW - 4], "must_finish": True},
        "frozen",
    ),
    "a short silence outlasts a short grace": (
        holding_the_gil(1),
        {"stops": [NOW - 0.5], "stop_grace": 0.1},
        None,
    ),
    "a C call begins while another task is stuck": (holding_the_gil(10), {"stops": [NOW - 11]}, None),
    "a second limit passes during it": (holding_the_gil(10), {"stops": [NOW - 11, NOW - 4]}, "frozen"),
    "a limit passes while it lacks a processor": (without_a_processor(10), {"stops": [NOW - 4]}, None),
    # FREEZE_TIMEOUT
    "a C call outlasts the freeze timeout": (holding_the_gil(61), {}, "frozen"),
    "it does so beside a stuck task": (holding_the_gil(61), {"stops": [NOW - 70]}, "frozen"),
    "it lacks a processor for that long": (without_a_processor(61), {}, "frozen"),
    "the machine has stood still for that long": (after_a_pause_of_the_machine(3600), {}, None),
    # Drains
    "it has yet to report its drain": (ALIVE, {"stopped_at": NOW - 34}, None),
    "it never reports its drain": (ALIVE, {"stopped_at": NOW - 36}, "stopped"),
    "it is closing after its drain": (ALIVE, {"drain_deadline": NOW - 9}, None),
    "it does not end after its drain": (ALIVE, {"drain_deadline": NOW - 11}, "stopped"),
    "it is frozen during its drain": (holding_the_gil(5), {"drain_deadline": NOW + 1}, None),
    "it is frozen at the end of its drain": (holding_the_gil(5), {"drain_deadline": NOW - 1}, "stopped"),
    "it lacks a processor at the end of its drain": (
        without_a_processor(5),
        {"drain_deadline": NOW - 1},
        None,
    ),
    "it has moved the end of its drain": (ALIVE, {"stopped_at": NOW - 99, "drain_deadline": NOW + 5}, None),
    "it waits for a task that may not be cut off": (
        ALIVE,
        {"stopped_at": NOW - 99, "must_finish": True},
        None,
    ),
    "it has finished, and waits for a change of code": (
        ALIVE,
        {"drain_deadline": NOW - 99, "is_finished": True},
        None,
    ),
    "it has finished, and does not exit after a stop": (
        ALIVE,
        {"drain_deadline": NOW - 99, "is_finished": True, "stopped_at": NOW - 36},
        "stopped",
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_when_a_worker_is_killed(case):
    facts, changes, expected = CASES[case]

    assert reason_to_kill(facts._replace(**changes)) == expected
