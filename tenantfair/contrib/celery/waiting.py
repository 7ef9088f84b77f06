"""Waits for the results of Celery tasks, and refuses a wait that could never end."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final

from celery.exceptions import TimeoutError as CeleryTimeoutError
from celery.result import GroupResult

from tenantfair import databases
from tenantfair.contrib.celery import canvas, current, results
from tenantfair.contrib.celery.exceptions import ResultLost, ResultLostTimeout, WaitRefusedTimeout
from tenantfair.contrib.celery.tasks import database
from tenantfair.contrib.celery.transport import from_any_thread
from tenantfair.db import Database
from tenantfair.exceptions import RunNotFound, WaitRefused
from tenantfair.runs import watching

# A poll reads only the first unfinished members of a group. Runs start about in order, so little is lost.
PER_POLL: Final = 100
_REMEMBERED: Final = 1_000


class _Sent(threading.local):
    """The last tasks that this thread has sent. If it cannot see the run of one, that is gone."""

    def __init__(self) -> None:
        self.task_ids: deque[str] = deque(maxlen=_REMEMBERED)


sent: Final = _Sent()


def poll(
    awaited: list[Any], group: Any, timeout: float | None, on_interval: Callable[[], object] | None
) -> Iterator[tuple[Any, results.Found]]:
    """Yield each `AsyncResult` with what is found, whenever that changes, until all are ready.

    `group` has them as members, or is None. Raises Celery's `TimeoutError`, `WaitRefused` or `ResultLost`.
    With a timeout, the last two are also a `TimeoutError`, which is what the caller is prepared for.
    """
    try:
        yield from _poll(awaited, group, timeout, on_interval)
    finally:
        watching.show_wait(None)


def _poll(
    awaited: list[Any], group: Any, timeout: float | None, on_interval: Callable[[], object] | None
) -> Iterator[tuple[Any, results.Found]]:
    deadline = None if timeout is None else time.monotonic() + timeout
    pauses = watching.pauses()
    left = dict(enumerate(awaited))
    known = set(sent.task_ids)
    shown: dict[int, results.Stored | None] = {}
    while left:
        window = dict(islice(left.items(), PER_POLL))
        before = {n: canvas.predecessors(each) + canvas.predecessors(group) for n, each in window.items()}
        wanted = {task_id for n, each in window.items() for task_id in (each.id, *before[n])}
        found = from_any_thread(partial(results.read, wanted))
        for n, result in window.items():
            outcome = results.outcome(*(found[task_id] for task_id in (result.id, *before[n])))
            if outcome.is_discarded or (outcome.is_absent and result.id in known):
                raise (ResultLost if timeout is None else ResultLostTimeout)(result.id)
            if outcome.run is not None:
                known.add(result.id)
            if outcome.is_ready:
                del left[n]
            if outcome.is_ready or outcome.stored != shown.get(n):
                shown[n] = outcome.stored
                yield result, outcome
        if (first := next((n for n in window if n in left), None)) is None:
            continue
        if on_interval is not None:
            on_interval()
        lineage = [left[first].id, *before[first]]
        try:
            from_any_thread(partial(_require_possible, left[first], lineage, found))
        except WaitRefused as refusal:
            raise (refusal if timeout is None else WaitRefusedTimeout(*refusal.args)) from None
        pause = next(pauses)
        if deadline is not None and (pause := min(pause, deadline - time.monotonic())) <= 0:
            raise CeleryTimeoutError("The operation timed out.")
        time.sleep(pause)


def _require_possible(result: Any, lineage: list[str], found: dict[str, results.Found]) -> None:
    """Raise `WaitRefused` if the caller keeps `result` from becoming ready, or from being seen."""
    attempt = current.attempt.get()
    if attempt is not None and isinstance(result.parent, GroupResult) and result.parent.results:
        # A chord's join is scheduled, so only a member shows whether there is room.
        lineage = [member := result.parent.results[-1].id, *lineage]
        found = found | results.read([member])
    runs = [run for task_id in lineage if (run := found[task_id].run) is not None and not run.has_ended]
    for alias in {run.alias for run in runs} or databases.aliases(database()):
        watching.require_view_of_end(Database(alias))
    if attempt is not None:
        running = attempt.context.running
        watching.show_wait(runs[0].run_id if runs else None)
        for run in runs:
            with suppress(RunNotFound):
                is_alone = not running.monitor.expects_other_code
                watching.require_room_beside(running.lease, run.run_id, run.alias, is_alone=is_alone)
