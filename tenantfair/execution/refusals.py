"""What follows when the server refuses a task a connection: its run waits, and later runs connect first."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from tenantfair.db import sqlstates
from tenantfair.execution.context import Attempt, AttemptEnded
from tenantfair.execution.control import TaskInterrupted
from tenantfair.execution.sessions.task import running
from tenantfair.jitter import jittered
from tenantfair.runs import Outcome, Released, Snoozed

_SHORTEST_SECONDS: Final = 2.0
_LONGEST_SECONDS: Final = 60.0
# The attempt keeps its slot for this long, or a backlog would try to connect as fast as it can be claimed.
_PAUSE_SECONDS: Final = 0.5


def connect_first(attempt: Attempt) -> Outcome | None:
    """Get the sessions that the task was lately refused. Return an outcome if it must not be called."""
    if not (aliases := attempt.monitor.scarce_aliases()):
        return None
    seconds: float | None = None
    try:
        running.reserve(aliases)
    except AttemptEnded:  # it got no turn
        seconds = _SHORTEST_SECONDS
    except TaskInterrupted:
        return Released(attempt.lease, started=False)
    except Exception as error:  # the task itself meets any other error, if it needs that connection
        seconds = back_off(attempt, error)
    # Also with manual recovery, because the task has not begun.
    return (
        None if seconds is None else Snoozed(attempt.lease, delay=timedelta(seconds=seconds), is_imposed=True)
    )


def back_off(attempt: Attempt, error: BaseException) -> float | None:
    """Pause, and return the seconds until the next start. Return None unless `error` is an excused refusal.

    The delay is the time since the run's first start, so it grows whichever workers make the attempts.
    """
    if not (sqlstates.is_refusal(error) and attempt.is_excused(error)):
        return None
    attempt.monitor.draining.wait(_PAUSE_SECONDS)
    age = (attempt.lease.claimed_at - attempt.lease.started_at).total_seconds()
    return jittered(min(max(age, _SHORTEST_SECONDS), _LONGEST_SECONDS), spread=0.5)
