"""A day of activity for the dashboard's charts, as workers would have recorded it."""

import math
import random
from collections.abc import Iterable
from datetime import timedelta

from django.utils import timezone

from tenantfair.models import Run
from tenantfair.monitoring import activity

STARTS_PER_MINUTE = 280
# The waits have been longer for this many minutes.
INCIDENT_MINUTES = 25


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


def _tally(chance: random.Random, age: int, minutes: int) -> activity.Tally:
    daylight = 0.65 + 0.35 * math.cos(2 * math.pi * age / (24 * 60))
    starts = round(minutes * STARTS_PER_MINUTE * daylight * chance.uniform(0.8, 1.15))
    wait = daylight * chance.uniform(2, 4) * (2.5 if age < INCIDENT_MINUTES else 1)
    return activity.Tally(
        starts=starts, completed=starts, total_wait=starts * wait, max_wait=wait * chance.uniform(2, 3.5)
    )
