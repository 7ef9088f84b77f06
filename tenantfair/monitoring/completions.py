"""Reads what is usual for a task from its own last completed runs."""

from __future__ import annotations

import math
from collections.abc import Iterable
from datetime import timedelta
from typing import NamedTuple

from tenantfair.conf import get_settings
from tenantfair.db import Database


class Completions(NamedTuple):
    """How long ago a run of a task completed, and how long its attempts usually take."""

    since_last: timedelta
    duration: timedelta | None


def read_completions(
    tasks: Iterable[str], using: str, *, before: timedelta = timedelta(0)
) -> dict[str, Completions]:
    """Return the completions of each task that has some, as they were `before` ago."""
    rows = Database(using).rows("task_completions", {"tasks": sorted(set(tasks)), "before": before})
    return {task: Completions(*values) for task, *values in rows}


def is_pruned(state: str, age: timedelta) -> bool:
    """Return whether workers delete the runs of a state before they have this age."""
    return get_settings().retention.get(state, math.inf) < age.total_seconds()
