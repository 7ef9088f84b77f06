"""The dashboard's banner: puts each finding of `monitoring` into words, and links to its remedy.

It decides nothing. It only leaves out the names that the user may not see.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from tenantfair.admin.base.links import Links
from tenantfair.admin.dashboard.banner import pauses, periodic, runs, workers
from tenantfair.admin.dashboard.banner.alert import (
    Alert,
)
from tenantfair.monitoring import Figures, Problem, findings
from tenantfair.monitoring.findings.records import Kind


def alerts(figures: Figures, links: Links) -> list[Alert]:
    """Return an alert for each problem and then for each warning."""
    everything = _one_for_each_cause(findings.find(figures))
    found = {each.kind: each for each in everything}
    # Two findings of one incident share a line.
    if "no_worker" in found:
        found.pop("stalled", None)
    if "failures_rising" in found and (lasting := found.pop("runs_failing", None)):
        found["failures_rising"] = replace(
            found["failures_rising"], task_path=lasting.task_path, error=lasting.error
        )
    # Only late queues have several findings of one kind.
    shown = (each if each.kind == "queue_late" else found.get(each.kind) for each in everything)
    return [
        (workers.server_wait if each.waits_for else _WORDS[each.kind])(each, links) for each in shown if each
    ]


def _one_for_each_cause(found: list[Problem]) -> list[Problem]:
    """Keep only the gravest of the findings that one lock or the standby causes."""
    gravest = {each.lock_holder: each for each in reversed(found) if each.waits_for}
    return [each for each in found if not each.waits_for or each is gravest[each.lock_holder]]


# Each kind that the default thresholds can give.
_WORDS: Final[Mapping[Kind, Callable[[Problem, Links], Alert]]] = {
    "no_worker": workers.no_worker,
    "queue_unserved": workers.queue_unserved,
    "stalled": workers.stalled,
    "queue_late": workers.queue_late,
    "expired_leases": workers.expired_leases,
    "failures_rising": runs.failures_rising,
    "runs_failing": runs.runs_failing,
    "runs_poisoned": runs.runs_poisoned,
    "task_not_runnable": runs.task_not_runnable,
    "retry_loop": runs.retry_loop,
    "schedule_not_firing": periodic.schedule_not_firing,
    "schedule_failing": periodic.schedule_failing,
    "domain_paused": pauses.domain_paused,
    "queues_paused": pauses.queues_paused,
    "tasks_paused": pauses.tasks_paused,
    "tenants_paused": pauses.tenants_paused,
    "slow_run": runs.slow_run,
    "workers_behind": workers.workers_behind,
    "long_at_cap": runs.long_at_cap,
    "runs_snoozing": runs.runs_snoozing,
    "runs_expired": runs.runs_expired,
    "quota_full": runs.quota_full,
    "old_batch": runs.old_batch,
    "connections_scarce": workers.connections_scarce,
    "old_snapshot": workers.old_snapshot,
    "listener_down": workers.listener_down,
    "workers_retiring": workers.workers_retiring,
    "workers_dying": workers.workers_dying,
    "schedule_skipping": periodic.schedule_skipping,
    "schedule_unknown": periodic.schedule_unknown,
    "schedules_unchecked": periodic.schedules_unchecked,
}
