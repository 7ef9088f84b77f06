"""The one rule for work that does not move. The health check, the banner, the alerts and the doctor share it.

A wait beside a free thread is a problem after `max_stall`. A wait behind running runs may be for long work,
so it is judged by whether those runs move: a warning after `max_stall`, a problem after `max_standstill`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Final

from tenantfair.monitoring.completions import is_pruned, read_completions
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.culprits import majority, with_blocker, with_holder, with_queue
from tenantfair.monitoring.findings.records import Kind, Problem, Thresholds
from tenantfair.monitoring.loads import Wait
from tenantfair.monitoring.movement import NEVER, Movement, Movements, read_postponed

# So many waiting tenants outnumber any threads, because a large domain shows only a sample of them.
_CROWD: Final = 50
# So many queues with a timed pause are judged.
_PAUSED_QUEUES: Final = 20
_STANDSTILL_FLAG: Final = " If runs may take that long, raise --max-standstill of tenantfair_health."


def worst(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find the worst stall of each kind."""
    found: dict[Kind, Problem] = {}
    for each in sorted(every(figures, thresholds), key=lambda each: (each.is_warning, -each.value)):
        found.setdefault(each.kind, each)
    long = min(_limit(thresholds.max_stall), _limit(thresholds.max_standstill))
    for each in found.values():
        yield with_blocker(with_holder(with_queue(each), figures, long), figures)


def every(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Yield a finding for each wait that is stalled."""
    if figures.among is not None or (thresholds.max_stall is None and thresholds.max_standstill is None):
        return
    most = _limit(thresholds.max_stall)
    movement = Movements(figures).of
    waits = [wait for wait in figures.waits() if wait.wait > min(most, _limit(thresholds.max_standstill))]
    # A shorter limit makes the line longer, and that must not excuse a wait which the default reports.
    limits = {most, max(most, _limit(Thresholds().max_stall))}
    passed_over = {wait for limit in limits for wait in _passed_over(waits, movement, limit)}
    yield from (_unstarted(wait, most, figures) for wait in waits if wait in passed_over)

    held = [wait for wait in waits if wait.cause in {"workers_full", "at_cap"}]
    are_several = len({wait.scope_key for wait in held}) > 1
    is_strict = thresholds.is_strict("stalled")
    for wait in held:
        found = _strictly(wait, movement(wait.queue), figures, thresholds) if is_strict else None
        # A tenant may wait for its own runs for as long as it likes. Those without a tenant are the service.
        is_others_wait = wait.cause == "workers_full" and (wait.stalled_for or not wait.scope_key)
        if not found and (are_several or is_others_wait):
            found = _behind_runs(wait, movement(wait.queue), thresholds)
        if found:
            yield found
    yield from _refused_queues(figures, thresholds)


def _limit(threshold: timedelta | None) -> timedelta:
    return NEVER if threshold is None else threshold


def _passed_over(
    waits: list[Wait], movement: Callable[[str | None], Movement], most: timedelta
) -> Iterator[Wait]:
    """Yield the waits that have had no start for `most`, although a thread is free."""
    unstarted = [wait for wait in waits if wait.stalled_for > most]
    in_line = sum(movement(wait.queue).since_start < most for wait in unstarted)
    for wait in unstarted:
        if wait.cause != "workers_full" and not _awaits_turn(movement(wait.queue), in_line, most):
            yield wait


def _awaits_turn(movement: Movement, in_line: int, most: timedelta) -> bool:
    # Between two runs a worker reports a free thread, however many tenants wait for it.
    is_crowded = in_line >= min(movement.threads + 1, _CROWD) or len(movement.running) >= movement.threads
    return is_crowded and movement.since_start < most


def _unstarted(wait: Wait, most: timedelta, figures: Figures) -> Problem:
    seconds = wait.stalled_for.total_seconds()
    if wait.cause == "no_worker" and wait.queue and figures.has_workers:
        message = f"No worker serves the queue {wait.queue!r}, where a run has waited {seconds:.0f} s."
        return Problem("queue_unserved", seconds, most.total_seconds(), message, wait)
    message = f"A tenant that could start a run has had no start for {seconds:.0f} s ({wait.cause})."
    return Problem("stalled", seconds, most.total_seconds(), message, wait)


def _strictly(wait: Wait, movement: Movement, figures: Figures, thresholds: Thresholds) -> Problem | None:
    """Judge a wait for busy workers by their starts alone, for a caller that makes the kind strict."""
    most = _limit(thresholds.max_stall)
    if wait.cause != "workers_full" or wait.wait <= most or movement.since_start < most:
        return None
    if wait.stalled_for > most:
        return _unstarted(wait, most, figures)
    running = movement.running
    is_alone = wait.scope_key and all(run.scope_key == wait.scope_key for run in running)
    if running and running[-1].age > _limit(thresholds.max_run_time) and not is_alone:
        return _unstarted(replace(wait, stalled_for=min(wait.wait, running[-1].age)), most, figures)
    return None


def _behind_runs(wait: Wait, movement: Movement, thresholds: Thresholds) -> Problem | None:
    """Judge a wait for a thread or a slot by whether the runs in progress move."""
    if wait.cause == "at_cap" and not movement.running:
        return None
    most, standstill = _limit(thresholds.max_stall), _limit(thresholds.max_standstill)
    if movement.since_start <= min(most, standstill):
        return None
    # Runs that move excuse the wait of a tenant with nothing running only for a while.
    still, unserved = min(wait.wait, movement.since_any), min(wait.stalled_for, movement.since_start)
    of_still = "No run has started, ended or reported progress for {:.0f} s, while others wait ({})."
    of_unserved = "A tenant that could start a run has had no start for {:.0f} s ({})."
    for age, limit, text, is_warning in (
        (still, standstill, of_still + _STANDSTILL_FLAG, False),
        (unserved, max(most, _limit(thresholds.max_run_time)), of_unserved, False),
        (still, most if wait.cause == "workers_full" else standstill, of_still, True),
        (unserved, standstill, of_unserved, True),
    ):
        if age > limit:
            seconds = age.total_seconds()
            message = text.format(seconds, wait.cause)
            return Problem("stalled", seconds, limit.total_seconds(), message, wait, is_contained=is_warning)
    return None


def _refused_queues(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find a queue whose tasks keep pausing it, as after a 429, while none of its runs completes."""
    if (most := thresholds.max_standstill) is None or is_pruned("completed", most):
        return
    ends = figures.policy.queue_pause_ends
    for queue in sorted(ends, key=ends.__getitem__)[:_PAUSED_QUEUES]:
        # An operator's pause is longer, or stops the attempts.
        if not (runs := read_postponed(figures, queue, ends[queue], most)):
            continue
        completions = read_completions((run.task_path for run in runs), figures.using).values()
        completed = [each.since_last for each in completions]
        completed += [
            run.age for run in figures.finished if (run.queue_name, run.status) == (queue, "completed")
        ]
        # A snooze makes a run due anew, so with few runs only their first starts show the age.
        waited = [wait.wait for wait in figures.waits() if wait.queue == queue and wait.cause != "behind_key"]
        waited += [run.since_first_start for run in runs]
        age = min([max(waited), *completed])
        if age > most:
            seconds = age.total_seconds()
            wait = Wait(runs[0].scope_key, queue, "paused", figures.now - age, age, age)
            message = f"The queue {queue!r} keeps being paused, and no run has completed for {seconds:.0f} s."
            found = Problem("stalled", seconds, most.total_seconds(), message, wait)
            task = majority(run.task_path for run in runs)
            yield replace(found, task_path=task)
