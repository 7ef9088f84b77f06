"""The rules about runs that fail, permanently or again and again.

They read the runs themselves, so a finding ends when its runs are retried or cancelled. The workers' counts
stand in for runs that have been pruned.

Failures are a problem if they are too many even without the tenant that has the most. Otherwise they are a
warning about that tenant, unless the thresholds are strict.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Final

from django.db.models import F, QuerySet
from django.db.models.functions import Coalesce

from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.models import Partition, Run
from tenantfair.models.runs import FAILED_AT, HAS_FAILED, PAST_FAILURES
from tenantfair.monitoring import activity
from tenantfair.monitoring.completions import is_pruned, read_completions
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.culprits import majority
from tenantfair.monitoring.findings.records import RECENT_MINUTES, Kind, Problem, Thresholds
from tenantfair.monitoring.retries import read_repeating, read_restarts
from tenantfair.policy import queue_pauses
from tenantfair.runs.outcomes import SCHEMA_ERROR_CLASS
from tenantfair.runs.reading.searching import ERROR_CLASS
from tenantfair.runs.states import SLICES, database_now
from tenantfair.runs.successors import serial_keys

# How many runs a rule examines.
EXAMINED: Final = 200
# How many failures of one tenant are passed over to find those of the others.
_PASSED_OVER: Final = 5000
# So many tenants with the most failures are judged one by one.
_JUDGED_TENANTS: Final = 10
# So many tasks with failures are looked at, and so many of the broken ones are judged.
_JUDGED_TASKS: Final = 1000
_JUDGED_BROKEN_TASKS: Final = 10
# Fewer failures are no problem, whatever their share.
_FEWEST_FAILURES: Final = 5
# A smaller fraction of the finished runs is never "rising".
_SMALLEST_FRACTION: Final = 0.05
# A tenant gets a warning if more of its own runs fail, however small its part of all runs is.
_TENANT_PERCENT: Final = 50
# So many failures in a row get a warning even in a single run.
_ENDLESS: Final = 25
# A run is postponed so often in about an hour of waiting for its schema.
_MOST_SCHEMA_WAITS: Final = 400
_RECENT: Final = timedelta(minutes=RECENT_MINUTES)
_OLDEST_FAILURE: Final = timedelta(hours=1)
# A task that has not failed for so long is no longer called broken, or one that was removed would stay so.
_BROKEN_AT_MOST: Final = timedelta(days=2)
_LONGEST_NAME: Final = 300

Row = dict[str, Any]


def rising(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find more failures in the recent minutes than are allowed, or than the rest of the hour suggests."""
    most, rise = thresholds.max_failures, thresholds.max_failure_rise
    if (most is None and rise is None) or figures.among is not None:
        return
    points = activity.corrected_series("hour", using=figures.using)
    recent, since = points[-RECENT_MINUTES:], points[-RECENT_MINUTES].start
    failed, finished = _outcomes(recent)
    message = f"Failed in the last {RECENT_MINUTES} minutes: {failed} of {finished} finished runs"
    if most is not None and failed > most:
        yield Problem("too_many_failures", failed, most, f"{message}, more than {most}.", since=since)
    if rise is not None:
        failed_before, finished_before = _outcomes(points[:-RECENT_MINUTES])
        usual = failed_before / (finished_before or 1)
        expected = max(finished * max(usual * rise, _SMALLEST_FRACTION), _FEWEST_FAILURES - 1)
        if (
            failed > expected
            and (thresholds.is_strict("failures_rising") or _of_others(figures, failed, since) > expected)
            and not _were_retried(figures, since)
        ):
            message = f"{message}; before that, {usual:.0%}."
            yield Problem("failures_rising", failed, int(expected), message, since=since)


def _of_others(figures: Figures, counted: int, since: datetime) -> float:
    """Estimate how many of the counted failures are not those of the tenant that has the most."""
    # A worker may count a failure in the minute after its own.
    stored = _first(_failures(figures).filter(at__gte=since - timedelta(minutes=1)))
    own = len(_of_worst_tenant(stored, figures))
    return counted - (own if len(stored) < _FEWEST_FAILURES else counted * own / len(stored))


def _of_worst_tenant(rows: Sequence[Row], figures: Figures) -> list[Row]:
    """Return the rows of the tenant that has the most, which alone do not make a problem.

    Runs without a tenant are the project's. To a reader of only some tenants, those are the whole service.
    """
    of_tenants = [row for row in rows if row["scope_key"] and figures.among is None]
    return of_tenants and _with_commonest("scope_key", of_tenants)


def _were_retried(figures: Figures, since: datetime) -> bool:
    """Return whether hardly any of the failures that workers counted are left, and runs complete."""
    failed = _failures(figures).filter(at__gte=since)
    return (
        failed[:_FEWEST_FAILURES].count() < _FEWEST_FAILURES
        and _stored_completed(figures, None, since, EXAMINED) > 0
    )


def _outcomes(points: list[activity.Point]) -> tuple[int, int]:
    """Return how many runs failed, and how many finished."""
    failed = sum(point.failed for point in points)
    return failed, failed + sum(point.completed for point in points)


def lasting(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find too high a share of failures, or a task whose runs all fail, for as long as runs go on failing."""
    if (percent := thresholds.max_failure_percent) is None:
        return
    latest = _first(_failures(figures), "at")
    if figures.among is not None:
        found = _of_any_tenant(figures, latest, percent)
    elif thresholds.is_strict("runs_failing"):
        found = _of_stored(figures, latest, None, percent) or _of_counted(figures, percent)
    else:
        found = _of_service(figures, latest, percent)
    if figures.among is None and (not found or found.is_contained):
        broken = _of_broken_tasks(figures, thresholds.is_strict("runs_failing"))
        found = min([*filter(None, [found]), *broken], key=lambda each: each.is_contained, default=None)
    if not found and figures.among is None:
        own = _of_any_tenant(figures, latest, max(percent, _TENANT_PERCENT))
        found = replace(own, is_contained=True) if own else _of_counted(figures, percent)
    if found:
        yield found


def _of_service(figures: Figures, latest: Sequence[Row], percent: int) -> Problem | None:
    """Judge the failures of all tenants, and then again without the tenant that has the most."""
    found = _of_stored(figures, latest, None, percent)
    ongoing = _ongoing(latest, figures.now)
    if not found or not (worst := _of_worst_tenant(ongoing, figures)):
        return found
    tenant = worst[0]["scope_key"]
    if len(latest) == EXAMINED:
        latest = list(_failures(figures).values("pk", "task_path", "scope_key", "at")[:_PASSED_OVER])
    others = [row for row in latest if row["scope_key"] != tenant]
    if of_others := _of_stored(figures, others[:EXAMINED], None, percent, len(latest) - len(others)):
        return found if found.task_path == of_others.task_path and found.scope_key is None else of_others
    return _contained(found, ongoing)


def _contained(found: Problem, rows: Sequence[Row]) -> Problem:
    """Return the finding as a warning, which names a tenant only if that has most of the runs."""
    return replace(found, is_contained=True, scope_key=majority(row["scope_key"] for row in rows) or None)


def _of_any_tenant(figures: Figures, latest: Sequence[Row], percent: int) -> Problem | None:
    tenants = Counter(row["scope_key"] for row in latest).most_common(_JUDGED_TENANTS)
    return next(filter(None, (_of_stored(figures, latest, key, percent) for key, _ in tenants)), None)


def _of_stored(
    figures: Figures, latest: Sequence[Row], scope_key: str | None, percent: int, passed_over: int = 0
) -> Problem | None:
    """Judge the latest failures of one tenant or of all. `passed_over` more lie between them."""
    failed = _ongoing([row for row in latest if scope_key in (None, row["scope_key"])], figures.now)
    if len(failed) < _FEWEST_FAILURES:
        return None
    since = min(failed[-1]["at"], figures.now - _RECENT)
    if is_cut := len(latest) == EXAMINED and latest[-1]["at"] >= since:
        since = latest[-1]["at"]
    enough = len(failed) * 100 // percent if percent else 0
    completed = _stored_completed(figures, scope_key, since, max(enough, EXAMINED) + passed_over)
    are_pruned = is_pruned("completed", max(figures.now - since, _RECENT))
    # Workers count for all tenants together, so for one tenant this is too many, and only a last resort.
    if _has_activity(figures) and (scope_key is None or are_pruned):
        points = activity.series("hour", using=figures.using)
        completed = max(completed, sum(point.completed for point in points if point.start >= since))
        if is_cut and are_pruned:
            # The failures that were read may span less than one point, so the recent proportion is used.
            counted, ended = _outcomes(points[-RECENT_MINUTES:])
            completed = max(completed, (ended - counted) * len(failed) // max(counted, len(failed)))
    finished = len(failed) + completed
    if 100 * len(failed) > percent * finished:
        text, most = _share(len(failed), finished, percent), percent * finished // 100
        found = of_runs("runs_failing", failed, text, figures, threshold=most, since=since, is_cut=is_cut)
        # The commonest of many failing tasks is not their cause.
        is_of_task = majority(row["task_path"] for row in failed)
        return found if is_of_task else replace(found, message=text, task_path="", error="")
    return None


def _of_counted(figures: Figures, percent: int) -> Problem | None:
    """Judge the failures that workers have counted, for runs that are pruned before they can be examined."""
    if not is_pruned("failed", _RECENT) or not _has_activity(figures):
        return None
    recent = activity.series("hour", using=figures.using)[-RECENT_MINUTES:]
    (failed, finished), since = _outcomes(recent), recent[0].start
    if failed >= _FEWEST_FAILURES and 100 * failed > percent * finished:
        text = _share(failed, finished, percent)
        problem = Problem("runs_failing", failed, percent * finished // 100, text, since=since)
        may_name = "tenantfair_failurebucket" in figures.readable
        groups = activity.failure_groups("hour", using=figures.using) if may_name else []
        group = next((each for each in groups if each.last_at >= since and not each.is_other), None)
        return _naming(problem, group.task_path, group.error_class) if group else problem
    return None


def _share(failed: int, finished: int, percent: int) -> str:
    return f"Failed lately: {failed} of {finished} finished runs, more than {percent} %."


def _has_activity(figures: Figures) -> bool:
    return "tenantfair_activitybucket" in figures.readable


def _of_broken_tasks(figures: Figures, is_strict: bool) -> Iterator[Problem]:
    """Judge each task whose last runs have all failed, however many runs of other tasks complete."""
    kept = get_settings().retention.get("completed")
    params = {
        "fewest": _FEWEST_FAILURES,
        "recent": _BROKEN_AT_MOST,
        "pause": _OLDEST_FAILURE,
        "retention": None if kept is None else timedelta(seconds=kept),
        "tasks": _JUDGED_TASKS,
        "most_broken": _JUDGED_BROKEN_TASKS,
        "examined": EXAMINED,
        "passed_over": _PASSED_OVER,
    }
    by_task = defaultdict(list)
    for row in Database(figures.using).dicts("broken_tasks", params):
        by_task[row["task_path"]].append(row)
    for rows in by_task.values():
        is_cut = len(rows) >= EXAMINED
        text = f"The last {_counted(rows, is_cut)} runs of a task have all failed."
        found = of_runs(
            "runs_failing", rows, text, figures, since=figures.now - rows[-1]["age"], is_cut=is_cut
        )
        of_others = len(rows) - len(_of_worst_tenant(rows, figures))
        yield found if is_strict or of_others >= _FEWEST_FAILURES else _contained(found, rows)


def _failures(figures: Figures) -> QuerySet[Any]:
    """Return the runs that failed in the last hour with the time `at`, the latest first."""
    failed = figures.runs.filter(HAS_FAILED).annotate(at=FAILED_AT)
    return failed.filter(at__gte=figures.now - _OLDEST_FAILURE).order_by("-at")


def _ongoing(latest: Sequence[Row], now: datetime) -> list[Row]:
    """Return the failures of the recent minutes, or the last few if rare ones go on."""
    few = latest[:_FEWEST_FAILURES]
    # They have stopped when none has come for twice their usual distance.
    if not few or now - few[0]["at"] > max(_RECENT, (few[0]["at"] - few[-1]["at"]) / 2):
        return []
    return [row for row in latest if row["at"] >= min(few[-1]["at"], now - _RECENT)]


def _stored_completed(figures: Figures, scope_key: str | None, since: datetime, among: int) -> int:
    """Count the runs that completed from `since` on, among so many of the latest finished ones."""
    runs = SLICES["completed"].of(figures.runs, scope_key)
    if scope_key is None:
        runs = runs.filter(finished_at__gte=since)
    latest = runs.values_list("status", "finished_at")[:among]
    return sum(status == "completed" and at is not None and at >= since for status, at in latest)


def poisoned(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find poisoned runs, which stay until someone retries or cancels them."""
    if rows := _first(SLICES["poisoned"].of(figures.runs, None), "key_held_since"):
        is_cut = len(rows) == EXAMINED
        text = f"Runs that started too often without an outcome: {_counted(rows, is_cut)}."
        found = of_runs("runs_poisoned", rows, text, figures, is_cut=is_cut)
        holders = [row["pk"] for row in rows if row["key_held_since"]]
        if behind := serial_keys.count_behind(Database(figures.using), holders):
            more = "+" * (is_cut or behind == serial_keys.BEHIND_LIMIT)
            message = f"{found.message} Runs that wait for their serial keys: {behind}{more}."
            found = replace(found, message=message, behind=behind)
        yield found


def repeating(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find unfinished runs that workers give back, or several that keep failing."""
    rows, is_cut = _read_repeating(figures)
    if given_back := _given_back(rows, figures):
        text = f"Runs whose task no worker could import or call: {_counted(given_back, is_cut)}."
        yield of_runs("task_not_runnable", given_back, text, figures, is_cut=is_cut)
    # A checkpoint resets the count of starts, and shows that the running attempt gets further.
    stuck = [row for row in rows if row["claimed_by"] is None or row["claim_attempts"]]
    looping = [row for row in stuck if not row["claim_abandons"]]
    early = _failing_as_they_arrive(figures)
    if len(_of_other_tenants(early, figures)) >= _FEWEST_FAILURES:
        looping = list({row["pk"]: row for row in early + looping}.values())
        is_cut |= figures.nearly_due.is_cut
    is_strict = thresholds.is_strict("retry_loop")
    if len(looping) >= (1 if is_strict else _FEWEST_FAILURES) or any(
        row["in_a_row"] >= _ENDLESS for row in looping
    ):
        text = f"Runs that fail again and again: {_counted(looping, is_cut)}."
        found = of_runs("retry_loop", looping, text, figures, is_cut=is_cut)
        of_others = _of_other_tenants(looping, figures)
        if not is_strict and len(_without_completions(figures, of_others)) < _FEWEST_FAILURES:
            found = _contained(found, looping)
        yield found


def count_unrunnable(figures: Figures) -> int:
    """Count the runs that workers give back, and whose task has completed no run since.

    In a rolling deployment, the new workers complete some, or have been running one for a while.
    """
    started = {run.task_path for run in figures.running if run.age > _RECENT / 2 and not run.has_expired}
    rows = [row for row in _read_repeating(figures)[0] if row["task_path"] not in started]
    return len(_without_completions(figures, _given_back(rows, figures)))


def _read_repeating(figures: Figures) -> tuple[list[Row], bool]:
    columns = ("pk", "task_path", "scope_key", "claim_abandons", "claim_attempts", "claimed_by")
    history = {"in_a_row": F("failures") - PAST_FAILURES, "since": Coalesce("started_at", "enqueued_at")}
    return read_repeating(figures.runs.values(*columns, **history))


def _given_back(rows: list[Row], figures: Figures) -> list[Row]:
    # A worker that holds such a run has its task.
    given_back = [row for row in rows if row["claim_abandons"] and row["claimed_by"] is None]
    return _without_new_schemas(given_back, figures)


def _without_new_schemas(rows: list[Row], figures: Figures) -> list[Row]:
    """Leave out the runs that wait for their schema, unless that takes longer than a sign-up would."""
    young = [row["pk"] for row in rows if row["claim_abandons"] < _MOST_SCHEMA_WAITS]
    runs = figures.runs.filter(pk__in=young).alias(error=ERROR_CLASS)
    waiting = set(runs.filter(error=SCHEMA_ERROR_CLASS).values_list("pk", flat=True))
    return [row for row in rows if row["pk"] not in waiting]


def _failing_as_they_arrive(figures: Figures) -> list[Row]:
    """Return the retrying runs of each task whose new runs have kept failing, while none has completed.

    With long waits between retries, four failures of one run would take hours. Runs that began together
    don't count, because one short fault may have hit them all.
    """
    rows = [row for row in figures.nearly_due.rows if row["is_failing"]]
    if rows and figures.nearly_due.is_cut:
        rows += [row for row in read_restarts(figures.runs.order_by("-pk")).rows if row["is_failing"]]
    rows = _without_completions(figures, list({row["pk"]: row for row in rows}.values()))
    began = defaultdict(list)
    for row in rows:
        began[row["task_path"]].append(row["since"])
    oldest = figures.now - _OLDEST_FAILURE
    tasks = {task for task, times in began.items() if max(times) > max(min(times) + _RECENT, oldest)}
    if tasks:
        # Runs that take long, or poll, may be about to complete.
        tasks -= {run.task_path for run in figures.running if run.age > _RECENT / 2}
        tasks -= {row["task_path"] for row in figures.nearly_due.rows if row["is_snoozed"]}
    return [row for row in rows if row["task_path"] in tasks]


def _of_other_tenants(rows: list[Row], figures: Figures) -> list[Row]:
    """Return the rows without those of the tenant that has the most."""
    worst = rows and _of_worst_tenant(rows, figures)
    return [row for row in rows if not worst or row["scope_key"] != worst[0]["scope_key"]]


def snoozing(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find runs that keep putting themselves off while their task completes none. They may only poll."""
    recently = figures.now - _RECENT
    rows = [
        row | {"since": recently}
        for row in figures.nearly_due.rows
        if row["is_snoozed"]
        and row["last_attempted_at"] > max(recently, row["since"] + _RECENT)
        # The rule for stalls judges a queue that its tasks pause.
        and row["queue_name"] not in figures.policy.paused_queues
    ]
    if len(rows := _without_completions(figures, _without_holds(figures, rows))) >= _FEWEST_FAILURES:
        is_cut = figures.nearly_due.is_cut
        text = f"Runs that keep snoozing, while their task completes none: {_counted(rows, is_cut)}."
        yield of_runs("runs_snoozing", rows, text, figures, is_cut=is_cut)


def _without_holds(figures: Figures, rows: list[Row]) -> list[Row]:
    """Leave out the runs of tenants that were lately held in their queue. A hold is stored as a snooze."""
    tenants = Partition.objects.using(figures.using).filter(pk__in={row["scope_key"] for row in rows})
    paused = {
        (key, queue)
        for key, stored in tenants.values_list("pk", "queue_pauses")
        for queue in queue_pauses.in_force(stored, figures.now - _RECENT)
    }
    return [row for row in rows if (row["scope_key"], row["queue_name"]) not in paused]


def _without_completions(figures: Figures, rows: list[Row]) -> list[Row]:
    """Return the rows whose task has completed no run, for any tenant, after their time `since`."""
    if not rows or figures.among is not None:
        return rows
    if is_pruned("completed", _RECENT) and _has_activity(figures):
        recent = activity.series("hour", using=figures.using)[-RECENT_MINUTES:]
        return [] if any(point.completed for point in recent) else rows
    completions = read_completions((row["task_path"] for row in rows), figures.using)
    now = database_now(figures.using)
    last = {task: now - each.since_last for task, each in completions.items()}
    return [row for row in rows if last.get(row["task_path"], row["since"]) <= row["since"]]


def _first(runs: QuerySet[Run], *columns: str) -> list[Row]:
    return list(runs.values("pk", "task_path", "scope_key", *columns)[:EXAMINED])


def _counted(rows: Sequence[Row], is_cut: bool) -> str:
    return f"{len(rows)}{'+' * is_cut}"


def _with_commonest(column: str, rows: Sequence[Row]) -> list[Row]:
    [(commonest, _)] = Counter(row[column] for row in rows).most_common(1)
    return [row for row in rows if row[column] == commonest]


def of_runs(
    kind: Kind,
    rows: Sequence[Row],
    text: str,
    figures: Figures,
    *,
    threshold: int = 0,
    since: datetime | None = None,
    is_cut: bool = False,
) -> Problem:
    """Return a finding about `rows` that names their commonest task, with the error of its first run."""
    first = _with_commonest("task_path", rows)[0]
    scope_key = first["scope_key"] if len({row["scope_key"] for row in rows}) == 1 else None
    problem = Problem(
        kind, len(rows), threshold, text, is_lower_bound=is_cut, scope_key=scope_key, since=since
    )
    return _naming(problem, first["task_path"], last_error(figures, pk=first["pk"]))


def _naming(problem: Problem, task_path: str, error: str) -> Problem:
    message = f"{problem.message} Most often {task_path[:_LONGEST_NAME]}{error and ', with '}{error}."
    return replace(problem, message=message, task_path=task_path, error=error)


def last_error(figures: Figures, **key: object) -> str:
    """Return the class of the last error of the run with this key; empty if it has none or is gone."""
    found = figures.runs.filter(**key).values_list("errors__-1__exception_class_path", flat=True)
    return str(next(iter(found), None) or "")[:_LONGEST_NAME]
