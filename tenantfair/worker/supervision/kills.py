"""Decides when the supervisor kills a worker. It changes nothing, so a table can test it."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from tenantfair.worker.system.lease_table import FROZEN_SECONDS

# How long after the end of its drain a worker is killed, unless it is frozen.
_LATE_SECONDS: Final = 10.0
# A silent worker that has had a processor for this long is not just slow.
_UNHINDERED_SECONDS: Final = 0.5


class Vitals(NamedTuple):
    """What the supervisor knows of a running worker. Times are those of `time.monotonic()`."""

    now: float
    # When Python code last ran in the worker, and for how long the supervisor has seen it silent since.
    alive_at: float
    silent_seconds: float
    # For how much of that silence it is known to have computed or slept, rather than waited for a processor.
    unhindered_seconds: float
    # When each of the tasks in its threads has to stop, because of a time limit or a lost run.
    stops: list[float]
    stop_grace: float
    freeze_timeout: float
    # When the command was asked to stop, or infinity.
    stopped_at: float
    drain_timeout: float
    # The end of the drain, if the worker has reported one.
    drain_deadline: float | None
    is_finished: bool
    # Whether it runs a task that cannot start again.
    must_finish: bool


def reason_to_kill(worker: Vitals) -> Literal["frozen", "stopped"] | None:
    """Return why the worker must be killed now, or None to let it go on."""
    is_silent = worker.silent_seconds > FROZEN_SECONDS
    if is_silent and worker.silent_seconds > worker.freeze_timeout:
        return "frozen"
    is_frozen = is_silent and worker.unhindered_seconds >= _UNHINDERED_SECONDS
    # The worker has seen the stops before its last sign of life, and deals with those tasks itself.
    if is_frozen and any(worker.alive_at < stop < worker.now - worker.stop_grace for stop in worker.stops):
        return "frozen"
    if worker.must_finish:
        return None
    return "stopped" if worker.now > _end_of_drain(worker) + (0 if is_frozen else _LATE_SECONDS) else None


def _end_of_drain(worker: Vitals) -> float:
    requested = worker.stopped_at + worker.drain_timeout
    if worker.drain_deadline is None:
        return requested
    # A finished worker may wait for a change of code.
    return max(requested, worker.drain_deadline) if worker.is_finished else worker.drain_deadline
