"""When a worker that has ended is replaced, and when its end stops the command."""

import signal

import pytest

from tenantfair.worker.supervision.endings import Ending, Exit, ending_of
from tenantfair.worker.system.exit_codes import (
    EXIT_DRAINED,
    EXIT_FORCED,
    EXIT_NO_SCRIPT,
    EXIT_UNDRAINED,
    EXIT_UNFIT,
)

# One of several workers, which has finished its work.
FINISHED = Exit(
    code=EXIT_DRAINED,
    is_asked_to_stop=False,
    has_reported=True,
    has_begun=True,
    is_finished=True,
    had_predecessor=False,
    is_unloaded_reserve=False,
    is_only_worker=False,
    reloads=False,
    wants_successor=False,
    is_incomplete=False,
)
WORKING = FINISHED._replace(is_finished=False)
LOADING = WORKING._replace(has_reported=False, has_begun=False, code=EXIT_FORCED)
KILLED = -signal.SIGKILL

CASES = {
    "it has drained": (FINISHED, {}, Ending.DRAINED),
    "the command is stopping": (FINISHED, {"is_asked_to_stop": True}, Ending.ASKED_TO_STOP),
    "it is killed during a stop": (WORKING, {"is_asked_to_stop": True, "code": KILLED}, Ending.ASKED_TO_STOP),
    "it is killed": (WORKING, {"code": KILLED}, Ending.CRASHED),
    "it is killed after its work": (FINISHED, {"code": KILLED, "is_only_worker": True}, Ending.CRASHED),
    "a task exits with 0": (WORKING, {}, Ending.CRASHED),
    "a task exits with the code for bad settings": (WORKING, {"code": EXIT_UNFIT}, Ending.CRASHED),
    "it is used up": (FINISHED, {"wants_successor": True}, Ending.RECYCLED),
    "it leaves a stuck task": (FINISHED, {"wants_successor": True, "code": EXIT_UNDRAINED}, Ending.RECYCLED),
    "it is used up and unfit": (FINISHED, {"wants_successor": True, "code": EXIT_UNFIT}, Ending.FINAL),
    "it crashes while it retires": (WORKING, {"wants_successor": True}, Ending.CRASHED),
    "the settings do not fit": (FINISHED, {"code": EXIT_UNFIT}, Ending.FINAL),
    "a batch has missed a database": (
        FINISHED,
        {"code": EXIT_UNFIT, "is_incomplete": True},
        Ending.INCOMPLETE,
    ),
    "one of several fails": (FINISHED, {"code": EXIT_FORCED}, Ending.CRASHED),
    "the only one fails": (FINISHED, {"code": EXIT_FORCED, "is_only_worker": True}, Ending.FINAL),
    "the only one fails with reloading": (
        FINISHED,
        {"code": EXIT_FORCED, "is_only_worker": True, "reloads": True},
        Ending.FINAL,
    ),
    "one of several cannot load": (LOADING, {}, Ending.CRASHED),
    "the only one cannot load": (LOADING, {"is_only_worker": True}, Ending.FINAL),
    "code that is being edited cannot load": (
        LOADING,
        {"is_only_worker": True, "reloads": True},
        Ending.CRASHED,
    ),
    "the script is gone": (LOADING, {"code": EXIT_NO_SCRIPT}, Ending.FINAL),
    "the project exits with 0 as it loads": (LOADING, {"code": EXIT_DRAINED}, Ending.NEVER_STARTED),
    "a successor cannot load": (LOADING, {"had_predecessor": True, "is_only_worker": True}, Ending.CLASHED),
    "a successor is unfit": (LOADING, {"had_predecessor": True, "code": EXIT_UNFIT}, Ending.FINAL),
    "a successor crashes later": (WORKING, {"had_predecessor": True, "code": KILLED}, Ending.CRASHED),
    "the reserve cannot load": (LOADING, {"is_unloaded_reserve": True}, Ending.RESERVE_UNFIT),
    "the reserve is killed as it loads": (
        LOADING,
        {"is_unloaded_reserve": True, "code": KILLED},
        Ending.CRASHED,
    ),
    "the reserve meets edited code": (
        LOADING,
        {"is_unloaded_reserve": True, "reloads": True},
        Ending.CRASHED,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_what_the_end_of_a_worker_means(case):
    facts, changes, expected = CASES[case]

    assert ending_of(facts._replace(**changes)) is expected
