"""Finds what is wrong now. The dashboard's banner, `tenantfair_health` and the alert rules all ask here.

Each kind has at most one finding, about its worst case; `queue_late` has one for each queue. Figures that are
limited to some tenants give the findings of those tenants.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final

from tenantfair.db.plans import index_scans_only
from tenantfair.monitoring.figures import Figures, read
from tenantfair.monitoring.findings import (
    connections,
    culprits,
    dropped,
    failures,
    lateness,
    pauses,
    schedules,
    server_waits,
    slow,
    snapshots,
    stalls,
    workers,
)
from tenantfair.monitoring.findings.records import (
    KINDS,
    PROBLEM_KINDS,
    WARNING_KINDS,
    Kind,
    Problem,
    Thresholds,
    known_kinds,
)

__all__ = ["KINDS", "PROBLEM_KINDS", "WARNING_KINDS", "Problem", "Thresholds", "find", "problems", "warnings"]

# Each rule, with the kinds that it finds.
_RULES: Final[Mapping[Callable[[Figures, Thresholds], Iterator[Problem]], set[Kind]]] = {
    workers.missing: {"no_worker", "too_few_workers"},
    stalls.worst: {"queue_unserved", "stalled"},
    lateness.queues: {"queue_late"},
    workers.long_waits: {"long_wait"},
    workers.counts: {"expired_leases", "backlog"},
    workers.listeners: {"listener_down"},
    workers.retiring: {"workers_retiring"},
    workers.dying: {"workers_dying"},
    connections.scarce: {"connections_scarce"},
    snapshots.old: {"old_snapshot"},
    failures.rising: {"too_many_failures", "failures_rising"},
    failures.lasting: {"runs_failing"},
    failures.poisoned: {"runs_poisoned"},
    failures.repeating: {"task_not_runnable", "retry_loop"},
    failures.snoozing: {"runs_snoozing"},
    schedules.broken: {"schedule_not_firing", "schedule_failing", "schedule_skipping"},
    schedules.unknown: {"schedule_unknown"},
    schedules.unreadable: {"schedules_unchecked"},
    pauses.of_policy: {"domain_paused", "queues_paused", "tasks_paused"},
    pauses.of_tenants: {"tenants_paused"},
    slow.runs: {"slow_run"},
    slow.starts: {"workers_behind", "long_at_cap"},
    slow.batches: {"old_batch"},
    dropped.expired: {"runs_expired"},
    dropped.quotas: {"quota_full"},
}


def problems(
    *,
    thresholds: Thresholds | None = None,
    figures: Figures | None = None,
    kinds: Collection[str] | None = None,
    using: str | None = None,
) -> list[Problem]:
    """Return how the service fails now, the gravest first. Pass `figures` to reuse an earlier reading.

    With `kinds`, only those are looked for. Raises `InvalidOption` for an unknown one.
    """
    found = find(figures or read(using=using), thresholds, _chosen(kinds, PROBLEM_KINDS))
    return [each for each in found if not each.is_warning]


def warnings(
    *,
    thresholds: Thresholds | None = None,
    figures: Figures | None = None,
    kinds: Collection[str] | None = None,
    using: str | None = None,
) -> list[Problem]:
    """Return the trouble of single tenants, and states that may be intended. See `problems()`."""
    found = find(figures or read(using=using), thresholds, _chosen(kinds, WARNING_KINDS))
    return [each for each in found if each.is_warning]


def find(
    figures: Figures, thresholds: Thresholds | None = None, kinds: Collection[str] = KINDS
) -> list[Problem]:
    """Return the problems and then the warnings of these kinds, applying each rule once."""
    rules = [rule for rule, own in _RULES.items() if own.intersection(kinds)]
    with index_scans_only(figures.using):
        found = [each for rule in rules for each in rule(figures, thresholds or Thresholds())]
    wanted = [culprits.with_full_reserve(each, figures) for each in found if each.kind in kinds]
    # A backlog behind a stall is the same incident, and more workers would not end it.
    stalled = {each.wait.queue for each in wanted if each.kind == "stalled" and each.wait}
    wanted = [
        each
        for each in wanted
        if not (each.kind == "workers_behind" and each.wait and each.wait.queue in stalled)
    ]
    wanted.sort(key=lambda each: (each.is_warning, KINDS.index(each.kind)))
    return server_waits.explained(wanted, figures)


def _chosen(kinds: Collection[str] | None, among: tuple[Kind, ...]) -> list[Kind]:
    named = among if kinds is None else known_kinds(kinds, "kinds")
    return [kind for kind in among if kind in named]
