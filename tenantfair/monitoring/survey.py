"""Surveys all tenants, a page at a time, and stores the totals and the leading tenants. Workers run it."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from datetime import timedelta
from typing import Final

from django.db.models import Count, F, Max
from django.db.models.functions import Now

from tenantfair.core.reasons import LIMIT_CAUSES
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Run, Schedule, Survey
from tenantfair.monitoring.backlog import Backlog
from tenantfair.monitoring.loads import TenantLoad, measure
from tenantfair.runs.explanation.capacity import Capacity
from tenantfair.runs.states import SLICES, database_now

TENANTS_PER_STEP: Final = 250
FAILED_RUNS_PER_STEP: Final = 20_000
# How many tenants are kept for each measure. The ranking of each limit keeps half as many.
LEADERS: Final = 50
_LEADERS_PER_QUEUE: Final = 5
# Bounds the stored survey, however many queues there are. The measures and the quotas are always ranked.
_MOST_RANKINGS: Final = 32

# A step is followed by a rest of this many times its duration, so the survey uses 5 % of one connection.
_REST_PER_SECOND: Final = 19
_SHORTEST_REST: Final = 1.0
_REST_BETWEEN_PASSES: Final = 30.0


@dataclass
class SurveyPass:
    """The totals and rankings that one pass has collected so far."""

    # A pass reads the tenants by ring position, then the due runs, and then the failed runs by id.
    after_position: int = 0
    after_failed_run: int | None = None
    counts: dict[str, int] = field(default_factory=dict)
    # For each ranking, pairs of score and scope key, the highest first.
    leaders: dict[str, list[tuple[float, str]]] = field(default_factory=dict)

    def scope_keys(self) -> set[str]:
        return {scope_key for ranking in self.leaders.values() for _, scope_key in ranking}

    def count(self, name: str, number: int) -> None:
        self.counts[name] = self.counts.get(name, 0) + number

    def add(self, tenant: TenantLoad) -> None:
        """Add a tenant to the totals, and to the rankings in which it is among the first."""
        self.count("tenants", 1)
        self.count("behind_keys", tenant.behind_keys.value)
        for state, count in tenant.counts.items():
            self.count(state, count.value)
        for name, score, size in _scores(tenant):
            if size == LEADERS or name in self.leaders or len(self.leaders) < _MOST_RANKINGS:
                ranking = [*self.leaders.get(name, ()), (score, tenant.scope_key)]
                self.leaders[name] = sorted(ranking, key=lambda pair: -pair[0])[:size]


def _scores(tenant: TenantLoad) -> Iterator[tuple[str, float, int]]:
    """Yield the name of each ranking that the tenant enters, its score there, and the ranking's size."""
    if tenant.backlog:
        yield "backlog", tenant.backlog.value, LEADERS
    if tenant.running:
        yield "running", tenant.running, LEADERS
    if tenant.is_near_quota:
        yield "quota", tenant.unfinished, LEADERS
    if tenant.waits:
        yield "wait", -tenant.waits[0].since.timestamp(), LEADERS
    for wait in tenant.waits:
        # Workers come and go between passes, so the causes that depend on them share a ranking per queue.
        name = wait.cause if wait.cause in LIMIT_CAUSES else f"queue {wait.queue}"
        yield name, -wait.since.timestamp(), LEADERS // 2 if name == wait.cause else _LEADERS_PER_QUEUE


def step(using: str) -> float:
    """Take the next step of the survey if it is due and no other worker is taking it.

    Returns the seconds until this worker should call again.
    """
    surveys = Survey.objects.using(using)
    until_next = surveys.values_list(F("next_step_at") - Now(), flat=True).first()
    if until_next is None:
        surveys.bulk_create([Survey()], ignore_conflicts=True)
    elif until_next > timedelta(0):
        return float(until_next.total_seconds())
    started = time.monotonic()
    with index_scans_only(using):
        survey = surveys.select_for_update(skip_locked=True).filter(next_step_at__lte=Now()).first()
        if survey is None:
            return _REST_BETWEEN_PASSES
        progress, backlog = SurveyPass(**survey.current), Backlog(**survey.backlog or {})
        if progress.after_failed_run is None:
            _add_tenants(progress, using)
        has_counted_due = progress.after_failed_run is not None and (
            progress.after_failed_run > 0 or backlog.step(database_now(using), using)
        )
        if has_counted_due and _add_failed_runs(progress, using):
            rest = _REST_BETWEEN_PASSES
            changes = {"current": {}, "finished": asdict(progress), "finished_at": Now()}
        else:
            rest = max((time.monotonic() - started) * _REST_PER_SECOND, _SHORTEST_REST)
            changes = {"current": asdict(progress)}
        surveys.update(next_step_at=Now() + timedelta(seconds=rest), backlog=asdict(backlog), **changes)
    return rest


def _add_tenants(progress: SurveyPass, using: str) -> None:
    ring = Schedule.objects.using(using).filter(in_ring=True, ring_position__gt=progress.after_position)
    page = dict(ring.order_by("ring_position").values_list("ring_position", "pk")[:TENANTS_PER_STEP])
    for tenant in measure(Database(using), page.values(), Capacity(())):
        progress.add(tenant)
    if len(page) == TENANTS_PER_STEP:
        progress.after_position = max(page)
    else:
        progress.after_failed_run = 0


def _add_failed_runs(progress: SurveyPass, using: str) -> bool:
    """Count the next failed runs, and return whether they were the last."""
    failed = Run.objects.using(using).filter(SLICES["failed"].rows, id__gt=progress.after_failed_run or 0)
    page = failed.order_by("id")[:FAILED_RUNS_PER_STEP].aggregate(number=Count("id"), last=Max("id"))
    progress.count("failed", page["number"])
    progress.after_failed_run = page["last"]
    return bool(page["number"] < FAILED_RUNS_PER_STEP)
