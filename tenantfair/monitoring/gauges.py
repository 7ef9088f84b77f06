"""Declares the gauges of a domain, and takes their values from one reading."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.loads import CAUSES, LIMIT_CAUSES


class Gauge(NamedTuple):
    """One gauge. It has the label `database` before its `labels`."""

    name: str
    help: str
    labels: tuple[str, ...] = ()


class Sample(NamedTuple):
    """The value of a gauge, for one value of each of its labels."""

    gauge: Gauge
    value: float
    labels: tuple[str, ...] = ()


UP: Final = Gauge("tenantfair_database_up", "1 if the database's gauges were read in time, else 0.")
EXACT: Final = Gauge("tenantfair_gauges_exact", "0 if a count or a wait is an estimate or a lower bound.")
PAUSED: Final = Gauge("tenantfair_domain_paused", "1 while the whole domain is paused.")
RUNS: Final = Gauge("tenantfair_runs", "Runs by state.", ("state",))
EXPIRED: Final = Gauge("tenantfair_expired_leases", "Claimed runs whose lease has expired.")
TENANTS: Final = Gauge("tenantfair_active_tenants", "Tenants with unfinished runs.")
WORKERS: Final = Gauge("tenantfair_live_workers", "Worker processes that have reported lately.")
THREADS: Final = Gauge("tenantfair_worker_threads", "Task threads of the live workers.", ("state",))
LISTENERS: Final = Gauge("tenantfair_listeners", "Live workers by the state of their listener.", ("state",))
WAIT: Final = Gauge(
    "tenantfair_longest_wait_seconds", "The longest wait of any tenant's due run, by cause.", ("cause",)
)
STALL: Final = Gauge(
    "tenantfair_longest_stall_seconds",
    "The longest that any tenant has had a run that could start, and no run started or finished.",
)
TENANT_WAIT: Final = Gauge(
    "tenantfair_tenant_wait_seconds", "The wait of each tenant that waits longest.", ("tenant", "cause")
)
GAUGES: Final = (
    UP,
    EXACT,
    PAUSED,
    RUNS,
    EXPIRED,
    TENANTS,
    WORKERS,
    THREADS,
    LISTENERS,
    WAIT,
    STALL,
    TENANT_WAIT,
)

RUN_STATES: Final = ("due", "running", "scheduled", "waiting", "failed", "poisoned")


def samples(figures: Figures, top_tenants: int) -> Iterator[Sample]:
    """Yield every gauge of a database that answers."""
    totals, worst = figures.totals, figures.worst_waits()
    runs = {state: getattr(totals, state) for state in RUN_STATES}
    counts = (*runs.values(), totals.expired_leases, totals.tenants)
    yield Sample(UP, 1)
    yield Sample(EXACT, figures.is_complete and all(count.is_exact for count in counts))
    yield Sample(PAUSED, totals.is_paused)
    for state, count in runs.items():
        yield Sample(RUNS, count.value, (state,))
    yield Sample(EXPIRED, totals.expired_leases.value)
    yield Sample(TENANTS, totals.tenants.value)
    yield Sample(WORKERS, totals.live_workers)
    yield Sample(THREADS, totals.busy_threads, ("busy",))
    yield Sample(THREADS, max(0, totals.threads - totals.busy_threads), ("idle",))
    yield Sample(LISTENERS, totals.listeners_up, ("up",))
    yield Sample(LISTENERS, totals.listeners_down, ("down",))
    for cause in CAUSES:
        yield Sample(WAIT, worst[cause].wait.total_seconds() if cause in worst else 0, (cause,))
    stalls = [wait.stalled_for.total_seconds() for wait in figures.waits() if wait.cause not in LIMIT_CAUSES]
    yield Sample(STALL, max(stalls, default=0))
    for tenant in figures.rank("wait", limit=top_tenants):
        longest = tenant.waits[0]
        yield Sample(TENANT_WAIT, longest.wait.total_seconds(), (tenant.scope_key, longest.cause))
