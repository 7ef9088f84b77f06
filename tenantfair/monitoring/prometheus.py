"""Serves the gauges of the domains to Prometheus, as a collector or as a view."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any, Final, NamedTuple

from django.contrib.auth.decorators import login_not_required
from django.db import Error, connections, transaction
from django.http import HttpRequest, HttpResponse
from django.utils.crypto import constant_time_compare
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe
from prometheus_client import generate_latest
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from tenantfair import databases
from tenantfair.core.reasons import CAUSES, LIMIT_CAUSES
from tenantfair.core.task_options import Seconds
from tenantfair.db.dedicated import reading_within
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import ConfigurationError, InvalidOption
from tenantfair.metrics import CONTENT_TYPE
from tenantfair.metrics.by_task import REST
from tenantfair.metrics.exposition import registry_of
from tenantfair.metrics.readings import Readings
from tenantfair.monitoring.figures import Figures, read
from tenantfair.monitoring.findings import KINDS, PROBLEM_KINDS, WARNING_KINDS, failures, find
from tenantfair.monitoring.queue_waits import targets, watched_queues
from tenantfair.monitoring.shared_gauges import recent_or_new
from tenantfair.monitoring.survey import LEADERS
from tenantfair.monitoring.wanted import queue_names, wanted_threads
from tenantfair.telemetry.logs import EventLog
from tenantfair.utils.quantities import is_integer, read_seconds, shown

__all__ = ["DomainCollector", "metrics_view"]

log = EventLog(logging.getLogger("tenantfair.monitoring"))

# Set while a worker reads the project's registry, which may hold a `DomainCollector` beside the worker's own.
gauges_left_out: Final = ContextVar("tenantfair_gauges_left_out", default=False)

_LONGEST_TIMEOUT: Final = 600


class Gauge(NamedTuple):
    """One gauge. It has the label `database` before its `labels`."""

    name: str
    help: str
    labels: tuple[str, ...] = ()


class Sample(NamedTuple):
    gauge: Gauge
    value: float
    labels: tuple[str, ...] = ()


UP: Final = Gauge("tenantfair_database_up", "1 if the database's gauges were read in time, else 0.")
EXACT: Final = Gauge("tenantfair_gauges_exact", "0 if a count or a wait is an estimate or a lower bound.")
PAUSED: Final = Gauge("tenantfair_domain_paused", "1 while all work on the database is paused.")
RUNS: Final = Gauge("tenantfair_runs", "Runs by state.", ("state",))
BEHIND_KEYS: Final = Gauge("tenantfair_runs_behind_keys", "Waiting runs that wait for a serial key.")
UNRUNNABLE: Final = Gauge(
    "tenantfair_unrunnable_runs",
    "Only during task_not_runnable: its runs whose task has completed none since.",
)
EXPIRED: Final = Gauge("tenantfair_expired_leases", "Claimed runs whose lease has expired.")
TENANTS: Final = Gauge("tenantfair_active_tenants", "Tenants with unfinished runs.")
WORKERS: Final = Gauge("tenantfair_live_workers", "Worker processes that have reported lately.")
THREADS: Final = Gauge("tenantfair_worker_threads", "Task threads of the live workers.", ("state",))
LISTENERS: Final = Gauge("tenantfair_listeners", "Live workers by the state of their listener.", ("state",))
WAIT: Final = Gauge(
    "tenantfair_longest_wait_seconds", "The longest wait of any tenant's run, by cause.", ("cause",)
)
STALL: Final = Gauge(
    "tenantfair_longest_stall_seconds",
    "The longest time for which a tenant could have started a run, but none of its runs started or finished.",
)
TENANT_WAIT: Final = Gauge(
    "tenantfair_tenant_wait_seconds", "The wait of each tenant that waits longest.", ("tenant", "cause")
)
QUEUE_WAIT: Final = Gauge(
    "tenantfair_queue_wait_seconds", "The longest wait that no pause, cap, rate or key explains.", ("queue",)
)
QUEUE_LATE: Final = Gauge(
    "tenantfair_queue_late", "1 while QUEUE_MAX_WAIT gives a problem or a warning.", ("queue", "level")
)
PROBLEM: Final = Gauge("tenantfair_problem", "1 while tenantfair_health finds this problem.", ("kind",))
WARNING: Final = Gauge("tenantfair_warning", "1 while tenantfair_health gives this warning.", ("kind",))
GAUGES: Final = (
    UP,
    EXACT,
    PAUSED,
    PROBLEM,
    WARNING,
    RUNS,
    BEHIND_KEYS,
    UNRUNNABLE,
    EXPIRED,
    TENANTS,
    WORKERS,
    THREADS,
    LISTENERS,
    WAIT,
    STALL,
    TENANT_WAIT,
    QUEUE_WAIT,
    QUEUE_LATE,
)
# Only a collector with `queues` has this gauge.
WANTED: Final = Gauge(
    "tenantfair_wanted_threads", "Running runs plus those that could start now.", ("queue",)
)

RUN_STATES: Final = ("due", "running", "scheduled", "waiting", "failed", "poisoned")


def samples(figures: Figures, top_tenants: int, queues: Sequence[str] = ()) -> Iterator[Sample]:
    """Yield the value of every gauge, from one reading of a database."""
    totals, worst = figures.totals, figures.worst_waits()
    runs = {state: getattr(totals, state) for state in RUN_STATES}
    wanted = wanted_threads(queues, using=figures.using) if queues else {}
    counts = (*runs.values(), totals.behind_keys, totals.expired_leases, totals.tenants, *wanted.values())
    yield Sample(UP, 1)
    yield Sample(EXACT, figures.is_complete and all(count.is_exact for count in counts))
    yield Sample(PAUSED, totals.is_paused)
    yield from _findings(figures)
    for state, count in runs.items():
        yield Sample(RUNS, count.value, (state,))
    yield Sample(BEHIND_KEYS, totals.behind_keys.value)
    yield Sample(EXPIRED, totals.expired_leases.value)
    yield Sample(TENANTS, totals.tenants.value)
    yield Sample(WORKERS, totals.live_workers)
    yield Sample(THREADS, totals.busy_threads, ("busy",))
    yield Sample(THREADS, max(0, totals.threads - totals.busy_threads), ("idle",))
    for queue, count in wanted.items():
        yield Sample(WANTED, count.value, (queue,))
    yield Sample(LISTENERS, totals.listeners_up, ("up",))
    yield Sample(LISTENERS, totals.listeners_down, ("down",))
    for cause in CAUSES:
        yield Sample(WAIT, worst[cause].wait.total_seconds() if cause in worst else 0, (cause,))
    stalls = [wait.stalled_for.total_seconds() for wait in figures.waits() if wait.cause not in LIMIT_CAUSES]
    yield Sample(STALL, max(stalls, default=0))
    for tenant in figures.rank("wait", limit=top_tenants):
        longest = tenant.waits[0]
        yield Sample(TENANT_WAIT, longest.wait.total_seconds(), (tenant.scope_key, longest.cause))
    yield from _queue_waits(figures)


def _queue_waits(figures: Figures) -> Iterator[Sample]:
    seconds = dict.fromkeys(watched_queues(figures.capacity, figures.waits()), 0.0)
    for queue, waits in figures.queue_waits.items():
        label = queue if queue in seconds else REST
        seconds[label] = max(seconds.get(label, 0), waits[0].wait.total_seconds())
    return (Sample(QUEUE_WAIT, wait, (queue,)) for queue, wait in seconds.items())


def _findings(figures: Figures) -> Iterator[Sample]:
    # A role that serves the gauges need not have the right to read the workers' activity.
    left_out = (
        () if "tenantfair_activitybucket" in figures.readable else ("failures_rising", "too_many_failures")
    )
    kinds = [kind for kind in KINDS if kind not in left_out]
    findings = find(figures, kinds=kinds)
    found = {(WARNING if each.is_warning else PROBLEM, each.kind) for each in findings}
    for gauge, known in ((PROBLEM, PROBLEM_KINDS), (WARNING, WARNING_KINDS)):
        yield from (Sample(gauge, (gauge, kind) in found, (kind,)) for kind in known if kind in kinds)
    if (PROBLEM, "task_not_runnable") in found:
        with index_scans_only(figures.using):
            unrunnable = failures.count_unrunnable(figures)
        yield Sample(UNRUNNABLE, unrunnable)
    late = {(each.name, each.is_warning) for each in findings if each.kind == "queue_late"}
    for queue in targets():
        for level in ("problem", "warning"):
            yield Sample(QUEUE_LATE, (queue, level == "warning") in late, (queue, level))


class DomainCollector(Collector):
    """Reads the gauges of each database at a scrape. Creating or registering it opens no connection.

    `using` is an alias or several; by default, all databases of tenantfair. `top_tenants` adds the waits of
    that many tenants of each database, with their ids as labels. `queues` adds `tenantfair_wanted_threads`
    for those queues. A database that fails, or has not answered after `timeout` seconds, has only
    `tenantfair_database_up`, at 0.

    Without `top_tenants`, the collectors of all processes share a reading for ten seconds.
    """

    def __init__(
        self,
        *,
        using: str | Iterable[str] | None = None,
        top_tenants: int = 0,
        timeout: Seconds = 5.0,
        queues: Iterable[str] | None = None,
    ) -> None:
        if not is_integer(top_tenants, 0, LEADERS):
            raise ConfigurationError(
                f"top_tenants must be an integer in 0..{LEADERS}, not {shown(top_tenants)}"
            )
        try:
            self._timeout = read_seconds(timeout, 0.001, _LONGEST_TIMEOUT)
        except ValueError as error:
            raise ConfigurationError(f"timeout {error}") from None
        self._aliases = None if using is None else [using] if isinstance(using, str) else list(using)
        for alias in self._aliases or ():
            if alias not in connections:
                raise ConfigurationError(f"using must name keys of DATABASES, not {shown(alias)}")
        try:
            self._queues = [] if queues is None else queue_names(queues)
        except InvalidOption as error:
            raise ConfigurationError(str(error)) from None
        self._gauges = (*GAUGES, WANTED) if self._queues else GAUGES
        self._top_tenants = top_tenants
        self._readings = Readings(self._read, "tenantfair-gauges")
        self._down: set[str] = set()

    def describe(self) -> list[Metric]:
        """Return the gauges without values. A registry would otherwise collect them to learn their names."""
        return [_family(gauge) for gauge in self._gauges]

    def collect(self) -> list[Metric]:
        """Read all databases at once, and return their gauges."""
        if gauges_left_out.get():
            return []
        readings = self._readings.take(self._aliases or databases.aliases(), self._timeout)
        families = {gauge: _family(gauge) for gauge in self._gauges}
        for alias, reading in readings.items():
            for gauge, value, labels in self._samples(alias, reading):
                families[gauge].add_metric([alias, *labels], float(value))
        return [family for family in families.values() if family.samples]

    def _read(self, alias: str) -> list[Sample]:
        """Read the gauges. This thread is new, so it connects outside the project's pool and transaction."""

        def read_now() -> list[Any]:
            found = samples(read(using=alias), self._top_tenants, self._queues)
            return [(gauge.name, float(value), labels) for gauge, value, labels in found]

        with reading_within(self._timeout, alias, commit=True):
            rows = read_now() if self._top_tenants else recent_or_new(read_now, alias, self._queues)
        by_name = {gauge.name: gauge for gauge in self._gauges}
        return [Sample(by_name[name], value, tuple(labels)) for name, value, labels in rows]

    def _samples(self, alias: str, reading: Future[list[Sample]]) -> list[Sample]:
        """Return the samples of a reading. Only the first of consecutive failures is logged."""
        error = reading.exception() if reading.done() else TimeoutError(f"no answer in {self._timeout:g} s")
        if error is None:
            self._down.discard(alias)
            return reading.result()
        if alias not in self._down:
            self._down.add(alias)
            log.warning(
                "gauges_failed",
                "The gauges of the database %r cannot be read: %s",
                alias,
                error,
                exc_info=None if isinstance(error, (Error, TimeoutError)) else error,
            )
        return [Sample(UP, 0)]


def _family(gauge: Gauge) -> GaugeMetricFamily:
    return GaugeMetricFamily(gauge.name, gauge.help, labels=["database", *gauge.labels])


def metrics_view(
    *, token: str | None = None, public: bool = False, collector: Collector | None = None
) -> Callable[[HttpRequest], HttpResponse]:
    """Return a view that serves `collector`, by default a `DomainCollector`, to requests that send `token`.

    Without a token it raises `ConfigurationError`, unless `public` says that something else protects the URL.
    """
    if not (token is None if public is True else isinstance(token, str) and token.strip()):
        raise ConfigurationError("metrics_view() needs either a token that is not empty, or public=True")
    registry = registry_of(collector or DomainCollector())

    @login_not_required
    @never_cache
    @require_safe
    def view(request: HttpRequest) -> HttpResponse:
        if token is not None and not _has_token(request, token):
            return HttpResponse(status=401, headers={"WWW-Authenticate": "Bearer"})
        return HttpResponse(generate_latest(registry), content_type=CONTENT_TYPE)

    # ATOMIC_REQUESTS would connect before the view runs, and fail the scrape while a database is down.
    for alias in connections:
        view = transaction.non_atomic_requests(alias)(view)
    return view


def _has_token(request: HttpRequest, token: str) -> bool:
    scheme, _, given = request.headers.get("Authorization", "").partition(" ")
    return scheme.lower() == "bearer" and constant_time_compare(given.strip(), token.strip())
