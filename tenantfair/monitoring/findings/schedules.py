"""The rules about periodic tasks, those of the settings and the rows alike."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from tenantfair.conf import get_settings
from tenantfair.models import PeriodicTask
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.failures import last_error
from tenantfair.monitoring.findings.records import Kind, Problem, Thresholds
from tenantfair.periodic import status
from tenantfair.periodic.status import Status


def broken(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find periodic tasks that do not fire, that skipped their last tick, or whose last runs all failed."""
    schedules = _schedules(figures)
    # Without a worker every tick is overdue, and the missing worker is the cause.
    stuck = [each for each in schedules if each.is_stuck or (each.is_overdue and figures.capacity.workers)]
    if stuck:
        first = max(stuck, key=lambda each: bool(each.error))
        found = _about("schedule_not_firing", first, stuck, "does not fire", first.error)
        # A tick that is overdue without an error is the workers' fault.
        is_own_fault = all(each.is_stuck for each in stuck)
        is_contained = is_own_fault and _are_of_one_tenant(stuck, figures)
        yield replace(found, is_contained=is_contained and not thresholds.is_strict(found.kind))
    if skipping := [each for each in schedules if each.error and not each.is_stuck]:
        yield _about("schedule_skipping", skipping[0], skipping, "missed its last tick", skipping[0].error)
    if failing := [each for each in schedules if each.is_failing]:
        run = next(run for run in failing[0].last_runs if run.outcome in ("failed", "retrying"))
        error = last_error(figures, run_id=run.run_id)
        found = _about("schedule_failing", failing[0], failing, "has only failed runs lately", error)
        is_contained = _are_of_one_tenant(failing, figures)
        yield replace(found, is_contained=is_contained and not thresholds.is_strict(found.kind))


def _are_of_one_tenant(schedules: Sequence[Status], figures: Figures) -> bool:
    """Return whether all are rows of the same tenant. An entry of the settings is the project's."""
    owners = {each.row_id and each.tenant for each in schedules}
    return figures.among is None and len(owners) == 1 and all(owners)


def _schedules(figures: Figures) -> list[Status]:
    if figures.among is None:
        return status.schedules(using=figures.using)
    if "tenantfair_periodictask" not in figures.readable:
        return []
    own = PeriodicTask.objects.using(figures.using).filter(
        enabled=True, tenant__in=figures.among.values("pk")
    )
    keys = own.order_by("tenant", "check_at").values_list("pk", flat=True)
    first = list(keys[: status.ROWS_PER_PROBE])
    if len(first) == status.ROWS_PER_PROBE:
        first += keys.filter(pk__in=[each.row_id or 0 for each in status.schedules(using=figures.using)])
    return status.of_rows(first, using=figures.using)


def _about(kind: Kind, first: Status, found: Sequence[Status], what: str, error: str) -> Problem:
    others = f" Others like it: {len(found) - 1}." if len(found) > 1 else ""
    return Problem(
        kind,
        len(found),
        0,
        f"The periodic task {first.label} of {first.task_path} {what}{error and ': '}{error}.{others}",
        is_lower_bound=len(found) >= status.ROWS_PER_PROBE,
        task_path=first.task_path,
        error=error,
        scope_key=first.tenant,
        name=first.name,
        pk=first.row_id,
        since=first.next_tick if first.is_overdue else None,
    )


def unknown(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find entries of this process's settings that the workers lack, as during a deployment."""
    if figures.among is None and figures.capacity.workers:
        entries = status.of_entries(using=figures.using)
        if found := [each for each in entries if not each.is_known and not each.error]:
            yield _about("schedule_unknown", found[0], found, "is not in every worker's settings", "")


def unreadable(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find that the database role may not read what `broken` needs."""
    needed = {"tenantfair_periodictask", *(["tenantfair_periodictick"] if get_settings().periodic else [])}
    if missing := ", ".join(sorted(needed - figures.readable)):
        message = f"Periodic tasks are not checked: the database role may not read {missing}."
        yield Problem("schedules_unchecked", 1, 0, message, name=missing)
