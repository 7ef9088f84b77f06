"""Reads the figures of a domain at a cost that does not grow with its runs or tenants (decision 0041)."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any, Final, NamedTuple
from uuid import UUID

from django.db.models import BooleanField, ExpressionWrapper, F, Func, IntegerField, QuerySet, Value
from django.db.models.functions import Coalesce, Now

from tenantfair import databases
from tenantfair.core.reasons import CAUSES, Cause
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only, without_sorts
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Partition, Run, Schedule, Survey, WorkerStatus
from tenantfair.models.monitoring import DEAD_KEPT, SILENCE_LIMIT
from tenantfair.models.runs import lease_has_expired
from tenantfair.monitoring.backlog import Backlog, read_backlog
from tenantfair.monitoring.loads import MEASURES, NO_RUNS, STATES, Count, Measure, TenantLoad, Wait, measure
from tenantfair.monitoring.queue_waits import targets, unexplained, watched_queues
from tenantfair.monitoring.retries import Restarts, Retries, read_restarts, read_retries
from tenantfair.monitoring.survey import LEADERS, SurveyPass
from tenantfair.monitoring.trend import Trend
from tenantfair.policy import DefaultPolicy, get_default
from tenantfair.policy.inspection import count_own_writes
from tenantfair.runs.explanation.capacity import Capacity, read_capacity
from tenantfair.runs.states import SLICES, database_now
from tenantfair.utils.quantities import is_integer, shown

# With up to this many tenants that have unfinished runs, all of them are measured.
LIVE_TENANTS: Final = 250
# A count of the whole domain reads at most this many rows.
LIVE_ROWS: Final = 1000
_TENANTS_PER_PROBE: Final = 25
_TENANTS_PER_QUEUE_PROBE: Final = 10
_LATEST_FINISHED: Final = 100
# The totals of an older survey are ignored.
_SURVEY_LIFETIME: Final = timedelta(minutes=30)

# A tenant with a negative score is left out of the ranking.
_SCORES: Final[dict[Measure, Callable[[TenantLoad], float]]] = {
    "wait": lambda tenant: -1 if tenant.wait is None else tenant.wait.total_seconds(),
    "backlog": lambda tenant: tenant.backlog.value or -1,
    "running": lambda tenant: tenant.running or -1,
}


@dataclass(frozen=True, slots=True)
class Totals:
    """The counts of a whole domain."""

    # Tenants with unfinished runs.
    tenants: Count
    due: Count
    running: Count
    scheduled: Count
    # Waiting for a signal or a serial key.
    waiting: Count
    failed: Count
    poisoned: Count
    expired_leases: Count
    # These count the live workers, including draining ones. A worker that only polls has no listener.
    live_workers: int
    threads: int
    busy_threads: int
    listeners_up: int
    listeners_down: int
    # The latest start among the running runs and the runs that finished last.
    last_start: datetime | None
    is_paused: bool
    # The end of the survey that supplied the "surveyed" counts.
    surveyed_at: datetime | None
    # The live workers that claim no more and still have runs.
    retiring_workers: int = 0
    # Those of the waiting runs that wait for a serial key.
    behind_keys: Count = NO_RUNS


class Running(NamedTuple):
    """A claimed run, and for how long its attempt has been running."""

    pk: int
    run_id: UUID
    scope_key: str
    task_path: str
    claimed_by: str | None
    age: timedelta
    has_expired: bool
    queue_name: str


class Finished(NamedTuple):
    """A finished run, and how long ago it ended and its last attempt started."""

    queue_name: str
    status: str
    age: timedelta
    since_start: timedelta | None


class WorkerReport(NamedTuple):
    """What a worker last reported, and how long ago it started and reported."""

    threads: int
    busy: int
    is_listening: bool | None
    is_draining: bool
    age: timedelta
    silence: timedelta


class _Surveyed(NamedTuple):
    """The leading tenants of the stored survey, its totals unless they are too old, and when it ended."""

    leaders: set[str]
    counts: dict[str, int]
    at: datetime | None


@dataclass(frozen=True)
class Figures:
    """One reading of a domain, or of the tenants in `among`. Each part is read once, on first use."""

    using: str
    among: QuerySet[Partition] | None = None
    # The runs that may be read, if they are fewer than those of `among`.
    among_runs: QuerySet[Run] | None = None

    @property
    def _database(self) -> Database:
        return Database(self.using)

    @cached_property
    def now(self) -> datetime:
        """The database's clock."""
        return database_now(self.using)

    @cached_property
    def readable(self) -> frozenset[str]:
        """The tables that the role may read, among those that a reading can do without."""
        return frozenset(name for (name,) in self._database.rows("readable_tables"))

    @cached_property
    def capacity(self) -> Capacity:
        """The workers that claim runs."""
        return read_capacity(self.using)

    @cached_property
    def reports(self) -> list[WorkerReport]:
        """The last reports of the live workers, and of those that have lately ended without a drain."""
        ages = {"age": Now() - F("started_at"), "silence": Now() - F("seen_at")}
        rows = WorkerStatus.objects.using(self.using).filter(seen_at__gt=Now() - DEAD_KEPT).annotate(**ages)
        return [WorkerReport(*row) for row in rows.values_list(*WorkerReport._fields)]

    @property
    def has_workers(self) -> bool:
        """Whether any worker is alive, even a draining one."""
        return self.totals.live_workers > 0

    @cached_property
    def policy(self) -> DefaultPolicy:
        """The domain's limits and pauses."""
        return get_default(using=self.using)

    @property
    def runs(self) -> QuerySet[Run]:
        """The runs that this reading is about."""
        if self.among_runs is not None:
            return self.among_runs.using(self.using)
        runs = Run.objects.using(self.using)
        return runs if self.among is None else runs.filter(scope_key__in=self.among.values("pk"))

    @cached_property
    def retries(self) -> Retries:
        return read_retries(self.runs)

    @cached_property
    def nearly_due(self) -> Restarts:
        """The retrying and snoozed runs among those whose due time is nearest to now. They have no index."""
        if self.among is not None:
            return Restarts([], is_cut=False)
        return read_restarts(
            SLICES["scheduled"].of(self.runs, None), SLICES["queued"].of(self.runs, None).reverse()
        )

    @property
    def retrying(self) -> Count:
        """The number of retrying runs. Behind a flood, the due ones are those of the last survey."""
        seen, scheduled = self.retries.count, self.retries.scheduled
        is_known = scheduled is not None and self.among_runs is None and self._backlog.is_recent(self.now)
        if seen.is_exact or not is_known:
            return seen
        return Count(max(seen.value, self._backlog.retrying + (scheduled or 0)), "surveyed")

    @cached_property
    def _backlog(self) -> Backlog:
        return read_backlog(self.using) if self.among is None else Backlog()

    @cached_property
    def running(self) -> list[Running]:
        """The first `LIVE_ROWS` claimed runs by tenant, sorted so that the longest running comes first."""
        claimed = SLICES["claimed"].of(self.runs, None)
        annotated = claimed.annotate(
            age=Now() - Coalesce(F("last_attempted_at"), F("claimed_at")),
            has_expired=ExpressionWrapper(lease_has_expired(), BooleanField()),
        )
        with index_scans_only(self.using):
            runs = [Running(*row) for row in annotated.values_list(*Running._fields)[:LIVE_ROWS]]
        return sorted(runs, key=lambda run: run.age, reverse=True)

    def running_beside(self, queue: str | None) -> list[Running]:
        """Return the live runs in the queues that share workers with `queue`, the longest running first."""
        names = {run.queue_name for run in self.running}
        shared = {name for name in names if self.capacity.shares_workers(queue, name)}
        return [run for run in self.running if run.queue_name in shared and not run.has_expired]

    @cached_property
    def finished(self) -> list[Finished]:
        """The runs that finished last. Read it under `index_scans_only`."""
        ages = {"age": Now() - F("finished_at"), "since_start": Now() - F("last_attempted_at")}
        latest = SLICES["completed"].of(self.runs, None).annotate(**ages).values_list(*Finished._fields)
        return [Finished(*row) for row in latest[:_LATEST_FINISHED]]

    @cached_property
    def trend(self) -> Trend:
        """How the number of due runs has changed. It is known only for the whole domain."""
        now = self.now.timestamp()
        counts = self._backlog.history
        if counts and self.totals.due.is_exact:
            counts = [*counts, (now, self.totals.due.value)]
        return Trend(counts, now)

    @property
    def is_complete(self) -> bool:
        """Whether every tenant with unfinished runs is measured, so that waits and rankings are exact."""
        return self._measured[1]

    @property
    def tenants(self) -> list[TenantLoad]:
        """The measured tenants that have unfinished runs."""
        return self._measured[0]

    def worst_waits(self) -> dict[Cause, Wait]:
        """Return the longest wait for each cause that holds a run back."""
        worst: dict[Cause, Wait] = {}
        for wait in sorted(self.waits(), key=lambda wait: wait.since):
            worst.setdefault(wait.cause, wait)
        return {cause: worst[cause] for cause in CAUSES if cause in worst}

    def waits(self) -> list[Wait]:
        return [wait for tenant in self.tenants for wait in tenant.waits]

    @cached_property
    def queue_waits(self) -> dict[str, list[Wait]]:
        """By queue, the waits that no pause, cap, rate or key explains, the longest first."""
        with index_scans_only(self.using):
            return unexplained(self.tenants_of_queues, self.capacity, self.policy, self.using)

    def late_waits(self) -> dict[str, list[Wait]]:
        """Return those of `queue_waits` that are longer than `QUEUE_MAX_WAIT` allows."""
        return {
            queue: late
            for queue, target in targets().items()
            if (late := [wait for wait in self.queue_waits.get(queue, ()) if wait.wait > target])
        }

    @cached_property
    def tenants_of_queues(self) -> list[TenantLoad]:
        """The measured tenants, and more of each queue if those are only a sample."""
        with index_scans_only(self.using):
            return [*self.tenants, *([] if self.is_complete else self._probe_queues())]

    def _probe_queues(self) -> list[TenantLoad]:
        """Measure more tenants of each queue, because one queue's tenants can fill the whole sample."""
        queues = watched_queues(self.capacity, self.waits())
        sizes = {"tenants": _TENANTS_PER_QUEUE_PROBE, "runs": LIVE_ROWS, "limit": LIVE_TENANTS}
        params = {"queues": queues, "targets": list(map(targets().get, queues)), **sizes}
        keys = {key for (key,) in self._database.rows("probe_queues", params)}
        keys -= {tenant.scope_key for tenant in self.tenants}
        if self.among is not None:
            keys = set(self.among.using(self.using).filter(pk__in=keys).values_list("pk", flat=True))
        return measure(self._database, keys, self.capacity)

    def rank(self, by: Measure, *, limit: int = 10, cause: Cause | None = None) -> list[TenantLoad]:
        """Return the first tenants by a measure, the highest first, leaving out those where it is zero.

        With `cause`, only tenants that wait for that cause are returned, and only with those waits.
        """
        if by not in MEASURES:
            raise InvalidOption("by", f"by is one of {', '.join(MEASURES)}, not {shown(by)}")
        if cause is not None and cause not in CAUSES:
            raise InvalidOption("cause", f"cause is None or one of {', '.join(CAUSES)}, not {shown(cause)}")
        if not is_integer(limit, 0, math.inf):
            raise InvalidOption("limit", f"limit is an integer of at least 0, not {shown(limit)}")
        tenants = self.tenants
        if cause is not None:
            tenants = [
                replace(tenant, waits=waits)
                for tenant in tenants
                if (waits := tuple(wait for wait in tenant.waits if wait.cause == cause))
            ]
        score = _SCORES[by]
        ranked = sorted((each for each in tenants if score(each) >= 0), key=score, reverse=True)[:limit]
        running = sum(tenant.running for tenant in self.tenants)
        if ranked and self.among is None and not self.is_complete:
            running = max(running, self.totals.running.value)
        return [replace(tenant, share=tenant.running / (running or 1)) for tenant in ranked]

    @cached_property
    def totals(self) -> Totals:
        """The counts of the whole domain. Raises `InvalidOption` if `among` is set."""
        if self.among is not None:
            raise InvalidOption("among", "totals are those of the whole domain; read them without `among`")
        count_own_writes(self._database)
        with index_scans_only(self.using), without_sorts(self.using):
            [row] = self._database.dicts("count_domain", {"count_limit": LIVE_ROWS})
        workers = [worker for worker in self.reports if worker.silence < SILENCE_LIMIT]
        counts = {name: self._count(name, row) for name in ("tenants", "failed", *STATES)}
        counts["behind_keys"] = self.behind_keys if counts["waiting"] else NO_RUNS
        is_surveyed = any(count.kind == "surveyed" for count in counts.values())
        return Totals(
            expired_leases=counts.pop("expired"),
            **counts,
            live_workers=len(workers),
            retiring_workers=sum(worker.is_draining and worker.busy > 0 for worker in workers),
            threads=sum(worker.threads for worker in workers),
            busy_threads=sum(worker.busy for worker in workers),
            listeners_up=sum(worker.is_listening is True for worker in workers),
            listeners_down=sum(worker.is_listening is False for worker in workers),
            last_start=row["last_start"],
            is_paused=row["is_paused"],
            surveyed_at=self._surveyed.at if is_surveyed else None,
        )

    def _count(self, name: str, row: dict[str, Any]) -> Count:
        """Return a total from the best source: a complete count, the tenants' counters, or the survey."""
        rows_read = row["running"] + row["expired"] if name in {"running", "expired"} else row[name]
        lower_bound = row[name]
        if rows_read < LIVE_ROWS:
            return Count(lower_bound)
        if name in STATES:
            parts = [tenant.counts[name] for tenant in self.tenants]
            if self.is_complete and all(part.is_exact for part in parts):
                return Count(sum(map(int, parts)))
            lower_bound = max(lower_bound, sum(map(int, parts)))
        return self._estimate(name, lower_bound)

    @property
    def behind_keys(self) -> Count:
        """The number of runs that wait for a serial key."""
        parts = [tenant.behind_keys for tenant in self.tenants]
        seen, are_exact = sum(map(int, parts)), all(part.is_exact for part in parts)
        if are_exact and self.is_complete:
            return Count(seen)
        # The survey counts no further into a tenant's backlog than this reading does.
        is_surveyed = are_exact and self.among is None
        return self._estimate("behind_keys", seen) if is_surveyed else Count(seen, "at_least")

    def _estimate(self, name: str, lower_bound: int) -> Count:
        surveyed = self._surveyed.counts.get(name, -1)
        return Count(surveyed, "surveyed") if surveyed >= lower_bound else Count(lower_bound, "at_least")

    @cached_property
    def _measured(self) -> tuple[list[TenantLoad], bool]:
        count_own_writes(self._database)
        with index_scans_only(self.using):
            scope_keys, is_complete = self._candidates()
            return measure(self._database, scope_keys, self.capacity), is_complete

    def _candidates(self) -> tuple[set[str], bool]:
        """Return the tenants to measure, and whether they include all that have unfinished runs."""
        if self.among is None:
            return self._candidates_of_domain()
        keys = self.among.using(self.using).order_by("pk").values_list("pk", flat=True)
        first = set(keys[: LIVE_TENANTS + 1])
        if len(first) <= LIVE_TENANTS:
            return first, True
        of_domain, is_complete = self._candidates_of_domain()
        return set(keys.filter(pk__in=of_domain)) | (set() if is_complete else first), is_complete

    def _candidates_of_domain(self) -> tuple[set[str], bool]:
        ring = Schedule.objects.using(self.using).filter(in_ring=True).order_by("ring_position")
        first = set(ring.values_list("pk", flat=True)[: LIVE_TENANTS + 1])
        if len(first) <= LIVE_TENANTS:
            return first, True
        sizes = {"tenants": _TENANTS_PER_PROBE, "runs": LIVE_ROWS, "leaders": LEADERS}
        probed = {row["scope_key"] for row in self._database.dicts("probe_tenants", sizes)}
        return probed | self._surveyed.leaders, False

    @cached_property
    def _surveyed(self) -> _Surveyed:
        survey = (
            Survey.objects.using(self.using).defer("backlog").annotate(age=Now() - F("finished_at")).first()
        )
        if survey is None:
            return _Surveyed(set(), {}, None)
        finished = SurveyPass(**survey.finished)
        is_fresh = survey.age is not None and survey.age < _SURVEY_LIFETIME
        leaders = finished.scope_keys() | SurveyPass(**survey.current).scope_keys()
        return _Surveyed(leaders, finished.counts if is_fresh else {}, survey.finished_at)


def read(*, among: QuerySet[Partition] | None = None, using: str | None = None) -> Figures:
    """Return a reading of the domain. Its totals, waits and rankings share their queries."""
    return Figures(databases.get(using).alias, among)


def totals(*, using: str | None = None) -> Totals:
    """Return the counts of runs, tenants and workers in the domain."""
    return read(using=using).totals


def worst_waits(*, using: str | None = None) -> dict[Cause, Wait]:
    """Return the longest wait for each cause that holds a run back. Scheduled runs never count."""
    return read(using=using).worst_waits()


def rank(
    by: Measure,
    *,
    limit: int = 10,
    cause: Cause | None = None,
    among: QuerySet[Partition] | None = None,
    using: str | None = None,
) -> list[TenantLoad]:
    """Return the tenants with the longest wait, the largest backlog or the most running runs.

    With `among`, only those tenants are ranked, and `share` is a fraction of their running runs.
    """
    return read(among=among, using=using).rank(by, limit=limit, cause=cause)


def order_tenants(
    tenants: QuerySet[Partition], by: Measure, *, descending: bool = True, using: str | None = None
) -> QuerySet[Partition]:
    """Return `tenants` ordered by a measure, with the annotation `load_rank` (1 is the highest, or null).

    To keep the sort bounded, only the ranked tenants and the first `LIVE_ROWS` by key remain.
    """
    figures = read(among=tenants, using=using)
    ranked = [tenant.scope_key for tenant in figures.rank(by, limit=len(figures.tenants))]
    with index_scans_only(figures.using):
        first = list(tenants.using(figures.using).order_by("pk").values_list("pk", flat=True)[:LIVE_ROWS])
    keys = Func(Value(ranked), template="%(expressions)s::text[]")
    position = Func(keys, F("pk"), function="array_position", output_field=IntegerField())
    bounded = tenants.filter(pk__in={*ranked, *first}).annotate(load_rank=position)
    return bounded.order_by("load_rank" if descending else "-load_rank", "pk")
