"""How long a run waits after the server has refused its task a connection."""

from __future__ import annotations

from typing import Final

from tenantfair.db import sqlstates
from tenantfair.execution.context import Attempt
from tenantfair.jitter import jittered

_SHORTEST_SECONDS: Final = 2.0
_LONGEST_SECONDS: Final = 60.0
# The attempt keeps its slot for this long, or a backlog would try to connect as fast as it can be claimed.
_PAUSE_SECONDS: Final = 0.5


def back_off(attempt: Attempt, error: BaseException) -> float | None:
    """Pause, and return the seconds until the next start. Return None unless `error` is an excused refusal.

    The delay is the time since the run's first start, so it grows whichever workers make the attempts.
    """
    if not (sqlstates.is_refusal(error) and attempt.is_excused(error)):
        return None
    attempt.monitor.draining.wait(_PAUSE_SECONDS)
    age = (attempt.lease.claimed_at - attempt.lease.started_at).total_seconds()
    return jittered(min(max(age, _SHORTEST_SECONDS), _LONGEST_SECONDS), spread=0.5)
