"""Declares the counters and histograms of a process.

Every label value comes from a closed set written here; anything else is counted as `other`. So no tenant,
scope, run, task path, cursor or token can become a label, whatever a caller passes. The exception is
`METRICS_BY_TASK`, whose labels `by_task.py` bounds.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

OTHER: Final = "other"


@dataclass(frozen=True, kw_only=True, slots=True)
class Family:
    name: str
    help: str
    labels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


_REFUSALS: Final = (
    "read_only_transaction",
    "unsupported_isolation",
    "lock_contention",
    "not_initialized",
    "inactive_engine",
    "malformed_policy",
    "open_transaction",
)
OUTCOMES: Final = (
    "completed",
    "retry",
    "failed",
    "yielded",
    "snoozed",
    "waiting",
    "released",
    "abandoned",
    "crashed",
    "expired",
)

FAMILIES: Final = (
    Family(
        name="tenantfair_claim_calls_total",
        help="Claim calls by engine and result.",
        labels={"engine": ("tenant_fair", "legacy"), "result": ("ok", *_REFUSALS, "error")},
    ),
    Family(name="tenantfair_claim_seconds_total", help="Seconds spent in claim calls."),
    Family(name="tenantfair_claim_demand_total", help="Runs that claims have asked for."),
    Family(name="tenantfair_claim_inspections_total", help="Tenants that claims have visited."),
    Family(name="tenantfair_claim_attempts_total", help="Sum of the attempt numbers of the claimed runs."),
    Family(
        name="tenantfair_claim_outcomes_total",
        help="Runs that claims have taken or poisoned, by kind.",
        labels={"outcome": ("promotion", "reacquire", "steal", "admitted_poison", "queued_poison")},
    ),
    Family(
        name="tenantfair_claim_denials_total",
        help="Visits to a tenant that started no run, by reason.",
        labels={
            "disposition": (
                "partition_lock_skip",
                "empty_page",
                "lock_miss",
                "stale",
                "cap_debt_denial",
                "denied",
                "paused",
                "rate_limited",
            )
        },
    ),
    Family(
        name="tenantfair_claim_contentions_total",
        help="Claim calls that gave up waiting for a lock, by phase.",
        labels={"phase": ("policy_cursor",)},
    ),
    Family(
        name="tenantfair_lost_wakeups_total",
        help="Tenants that claims had skipped although a run could start.",
    ),
    Family(
        name="tenantfair_admission_releases_total",
        help="Slots that workers have freed, by reason.",
        labels={
            "reason": (
                "scheduled",
                "waiting",
                "completed",
                "failed",
                "abandoned",
                "crashed",
                "expired",
                "poison",
            )
        },
    ),
    Family(
        name="tenantfair_task_outcomes_total",
        help="Leases that ended here, by outcome.",
        labels={"outcome": OUTCOMES},
    ),
    Family(name="tenantfair_task_seconds_total", help="Seconds that tasks have run here."),
    Family(
        name="tenantfair_fences_lost_total",
        help="Writes refused because the worker had lost the run, by operation.",
        labels={"operation": ("heartbeat", "checkpoint", "finish")},
    ),
    Family(
        name="tenantfair_periodic_ticks_total",
        help="Ticks of periodic tasks that were fired or skipped here, and attempts that failed.",
        labels={"result": ("fired", "absorbed", "blocked", "full", "skipped", "failed")},
    ),
    Family(
        name="tenantfair_periodic_runs_total",
        help="Runs that ticks have enqueued here, and those that they have left out.",
        labels={"result": ("new", "absorbed", "blocked", "full", "dropped")},
    ),
    Family(
        name="tenantfair_backlog_refusals_total",
        help="Enqueues that were refused here, because a tenant's backlog was full.",
    ),
    Family(
        name="tenantfair_expired_runs_total", help="Runs cancelled here because they did not start in time."
    ),
    Family(
        name="tenantfair_pruned_runs_total",
        help="Runs that this worker has deleted by RETENTION, by final state.",
        labels={"state": ("completed", "failed", "cancelled")},
    ),
    Family(
        name="tenantfair_worker_events_total",
        help="What else happened to the worker.",
        labels={
            "event": (
                "started",
                "draining",
                "stopped",
                "poll",
                "idle",
                "wakeup",
                "listener_lost",
                "claim_error",
                "heartbeat_error",
                "outcome_error",
                "launch_error",
                "hook_error",
                "stall",
                "outage",
                "timeout",
                "stuck",
                "isolated",
                "recycled",
                "crashed",
            )
        },
    ),
)


@dataclass(frozen=True, kw_only=True, slots=True)
class Histogram:
    """One histogram of seconds, and the upper bounds of its buckets."""

    name: str
    help: str
    bounds: tuple[float, ...] = (0.005, 0.025, 0.1, 0.25, 1, 2.5, 5, 10, 30, 60, 120, 300, 900, 3600, 21_600)


WAIT: Final = Histogram(
    name="tenantfair_task_wait_seconds",
    help="Seconds from when a run was due until it was claimed here, by the database's clock.",
)
DURATION: Final = Histogram(
    name="tenantfair_task_duration_seconds", help="Seconds that each attempt has run here."
)
HISTOGRAMS: Final = (WAIT, DURATION)

# With `METRICS_BY_TASK`. Each also has the labels `task` and `queue`.
TASK_ATTEMPTS: Final = Family(
    name="tenantfair_by_task_attempts_total", help="Attempts, by outcome.", labels={"outcome": OUTCOMES}
)
TASK_WAIT: Final = Histogram(name="tenantfair_by_task_wait_seconds", help="Seconds from due to claimed.")
TASK_DURATION: Final = Histogram(name="tenantfair_by_task_duration_seconds", help="Seconds of each attempt.")
