"""When a worker that claims no more waits for its tasks, cuts them off, or gives up."""

import pytest

from tenantfair.worker.draining import Drain, Step, next_step

NOW = 1000.0
# It is used up, as at --max-tasks, and a task still runs.
USED_UP = Drain(
    now=NOW,
    is_forced=False,
    deadline=None,
    moved_deadline=None,
    is_retiring=False,
    grace_ends_at=None,
    has_tasks=True,
    must_finish=False,
    are_all_stuck=False,
    has_waited_too_long=False,
    is_held_up=False,
)
STOPPING = USED_UP._replace(deadline=NOW + 1, moved_deadline=NOW + 1)
LATE = USED_UP._replace(deadline=NOW - 1, moved_deadline=NOW - 1)
DAMAGED = USED_UP._replace(is_retiring=True)
DISMISSED = DAMAGED._replace(grace_ends_at=NOW - 1)

CASES = {
    "a task runs, and nobody has asked for a stop": (USED_UP, {}, Step.WAIT),
    "a task runs within the drain timeout": (STOPPING, {}, Step.WAIT),
    "a task outlasts the drain timeout": (LATE, {}, Step.CUT_OFF),
    "a second signal comes": (STOPPING, {"is_forced": True, "must_finish": True}, Step.FORCE),
    # Tasks that cannot start again
    "one runs within the drain timeout": (STOPPING, {"must_finish": True}, Step.WAIT_LONGER),
    "one outlasts the drain timeout": (LATE, {"must_finish": True}, Step.INTERRUPT_OTHERS),
    "one keeps a stuck task waiting": (
        DAMAGED,
        {"must_finish": True, "has_waited_too_long": True},
        Step.WAIT_LONGER,
    ),
    "one outlasts the supervisor's grace": (DISMISSED, {"must_finish": True}, Step.INTERRUPT_OTHERS),
    "it has ended, and a stuck task is left": (LATE, {"moved_deadline": NOW + 5}, Step.CUT_OFF),
    "it has ended, and its outcome is being stored": (
        LATE,
        {"moved_deadline": NOW + 5, "has_tasks": False},
        Step.WAIT,
    ),
    # Stuck tasks
    "a healthy task runs beside a stuck one": (DAMAGED, {}, Step.WAIT),
    "only stuck tasks are left": (DAMAGED, {"are_all_stuck": True}, Step.CUT_OFF),
    "they are stuck in a process that is not the worker's own": (USED_UP, {"are_all_stuck": True}, Step.WAIT),
    "a stuck task has waited the freeze timeout": (DAMAGED, {"has_waited_too_long": True}, Step.CUT_OFF),
    "the supervisor's grace still lasts": (DISMISSED, {"grace_ends_at": NOW + 1}, Step.WAIT),
    "the supervisor's grace is over": (DISMISSED, {}, Step.CUT_OFF),
    "a drain timeout replaces that grace": (
        STOPPING,
        {"is_retiring": True, "grace_ends_at": NOW - 1},
        Step.WAIT,
    ),
    # Only outcomes are left
    "they are being stored": (USED_UP, {"has_tasks": False, "are_all_stuck": True}, Step.WAIT),
    "they are not stored within the drain timeout": (LATE, {"has_tasks": False}, Step.GIVE_UP),
    "they are not stored within the supervisor's grace": (DISMISSED, {"has_tasks": False}, Step.CUT_OFF),
    "their database has been away for long": (
        USED_UP,
        {"has_tasks": False, "is_held_up": True},
        Step.GIVE_UP,
    ),
    "it is away within the drain timeout": (STOPPING, {"has_tasks": False, "is_held_up": True}, Step.WAIT),
}


@pytest.mark.parametrize("case", CASES)
def test_what_a_draining_worker_does_next(case):
    facts, changes, expected = CASES[case]

    assert next_step(facts._replace(**changes)) is expected
