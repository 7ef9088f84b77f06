"""A day of activity for the dashboard's charts, as workers would have recorded it."""

import math
import random
from collections.abc import Iterable
from dataclasses import asdict
from datetime import timedelta

from django.utils import timezone

from tenantfair.models import Run, Survey
from tenantfair.monitoring import activity
from tenantfair.monitoring.backlog import Backlog

STARTS_PER_MINUTE = 280
# The waits have been longer for this many minutes.
INCIDENT_MINUTES = 25
IMPORT_MINUTES = 15


def record(failures: Iterable[Run]) -> None:
    """Record made-up starts and waits, and the failures of these runs."""
    chance = random.Random(0)
    for age in range(60):
        activity.record(_tally(chance, age, 1), age=timedelta(minutes=age))
    for age in range(60, 24 * 60, 10):
        activity.record(_tally(chance, age, 10), age=timedelta(minutes=age))
    for run in failures:
        tally = activity.Tally()
        error_class = run.errors[-1]["exception_class_path"] if run.errors else activity.POISONED
        tally.add_failure(run.task_path, error_class)
        activity.record(tally, age=timezone.now() - run.updated_at)
    activity.prune()


def record_backlog() -> None:
    """Record made-up counts of due runs, which rise to today's number with an import and then fall."""
    backlog, now = Backlog(), timezone.now()
    due = Run.objects.filter(wake_at__lte=now).count()
    for age in range(24 * 60, 0, -1):
        arrived = min(max((INCIDENT_MINUTES - age) / IMPORT_MINUTES, 0), 1)
        backlog.remember(now.timestamp() - 60 * age, round(arrived * (due + age * STARTS_PER_MINUTE / 2)))
    Survey.objects.update_or_create(defaults={"backlog": asdict(backlog)})


def _tally(chance: random.Random, age: int, minutes: int) -> activity.Tally:
    daylight = 0.65 + 0.35 * math.cos(2 * math.pi * age / (24 * 60))
    starts = round(minutes * STARTS_PER_MINUTE * daylight * chance.uniform(0.8, 1.15))
    wait = daylight * chance.uniform(2, 4) * (2.5 if age < INCIDENT_MINUTES else 1)
    return activity.Tally(
        starts=starts, completed=starts, total_wait=starts * wait, max_wait=wait * chance.uniform(2, 3.5)
    )
