"""Decides what the end of a worker process means. It changes nothing, so a table can test it."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from tenantfair.worker.system.exit_codes import EXIT_DRAINED, EXIT_NO_SCRIPT, EXIT_UNFIT


class Ending(Enum):
    """How a worker has ended, which decides whether it is replaced."""

    # The command is stopping, so it is not replaced.
    ASKED_TO_STOP = auto()
    # It could not load the project beside the worker that it replaces. Another is tried after a pause.
    CLASHED = auto()
    # The project cannot be loaded a second time for the reserve, which stops the command.
    RESERVE_UNFIT = auto()
    # The project has ended the process without an error before the worker began.
    NEVER_STARTED = auto()
    # It has asked for a successor, which starts at once.
    RECYCLED = auto()
    DRAINED = auto()
    # With --batch, it could not serve one of its databases. The other workers go on.
    INCOMPLETE = auto()
    # A successor would end in the same way, or none is wanted. That stops the command.
    FINAL = auto()
    # It is replaced after a pause.
    CRASHED = auto()


class Exit(NamedTuple):
    """What the supervisor knows of a worker that has ended."""

    # Negative for a signal.
    code: int
    is_asked_to_stop: bool
    has_reported: bool
    # Whether it has said that it takes runs, and whether it has said that it has finished with them.
    has_begun: bool
    is_finished: bool
    # Whether it was started while an older worker was still there.
    had_predecessor: bool
    # Whether it is the reserve, and no worker of the reserve has ever loaded the project.
    is_unloaded_reserve: bool
    # Whether it is the one worker of a command without --processes, and has no successor yet.
    is_only_worker: bool
    reloads: bool
    wants_successor: bool
    is_incomplete: bool


def ending_of(exit_: Exit) -> Ending:
    """Return how a worker has ended. The first rule that applies decides."""
    code, is_hopeless = exit_.code, exit_.code in (EXIT_NO_SCRIPT, EXIT_UNFIT)
    if exit_.is_asked_to_stop:
        return Ending.ASKED_TO_STOP
    if exit_.had_predecessor and not exit_.has_reported and not is_hopeless:
        return Ending.CLASHED
    if exit_.is_unloaded_reserve and not exit_.reloads and code >= 0:
        return Ending.RESERVE_UNFIT
    if code == EXIT_DRAINED and not exit_.has_reported:
        return Ending.NEVER_STARTED
    # A task can end the process with any code, so a worker that has begun must say that it has finished.
    if code < 0 or (exit_.has_begun and not exit_.is_finished):
        return Ending.CRASHED
    if exit_.wants_successor and code != EXIT_UNFIT:
        return Ending.RECYCLED
    if code == EXIT_DRAINED:
        return Ending.DRAINED
    if exit_.is_incomplete:
        return Ending.INCOMPLETE
    # With --reload, code that cannot be loaded is about to be corrected.
    is_last = exit_.is_only_worker and (exit_.is_finished or not exit_.reloads)
    return Ending.FINAL if is_last or is_hopeless else Ending.CRASHED
