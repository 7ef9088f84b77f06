"""Finds what is wrong now. The dashboard's banner, `tenantfair_health` and the alert rules all ask here.

Each kind has at most one finding, about its worst case. Figures that are limited to some tenants give the
findings of those tenants.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final

from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import InvalidOption
from tenantfair.monitoring.figures import Figures, read
from tenantfair.monitoring.findings import connections, failures, pauses, schedules, slow, workers
from tenantfair.monitoring.findings.records import PROBLEM_KINDS, WARNING_KINDS, Kind, Problem, Thresholds
from tenantfair.quantities import shown

__all__ = ["PROBLEM_KINDS", "WARNING_KINDS", "Problem", "Thresholds", "problems", "warnings"]

# Each rule, with the kinds that it finds.
_RULES: Final[Mapping[Callable[[Figures, Thresholds], Iterator[Problem]], set[Kind]]] = {
    workers.missing: {"no_worker", "too_few_workers"},
    workers.stalls: {"queue_unserved", "stalled"},
    workers.long_waits: {"long_wait"},
    workers.counts: {"expired_leases", "backlog"},
    workers.listeners: {"listener_down"},
    workers.retiring: {"workers_retiring"},
    connections.scarce: {"connections_scarce"},
    failures.rising: {"too_many_failures", "failures_rising"},
    failures.lasting: {"runs_failing"},
    failures.poisoned: {"runs_poisoned"},
    failures.repeating: {"task_not_runnable", "retry_loop"},
    schedules.broken: {"schedule_not_firing", "schedule_failing", "schedule_skipping"},
    schedules.unknown: {"schedule_unknown"},
    schedules.unreadable: {"schedules_unchecked"},
    pauses.of_policy: {"domain_paused", "queues_paused", "tasks_paused"},
    pauses.of_tenants: {"tenants_paused"},
    slow.runs: {"slow_run"},
    slow.starts: {"workers_behind", "long_at_cap"},
}


def problems(
    *,
    thresholds: Thresholds | None = None,
    figures: Figures | None = None,
    kinds: Collection[str] | None = None,
    using: str | None = None,
) -> list[Problem]:
    """Return what is wrong now, the gravest first. Pass `figures` to reuse an earlier reading.

    With `kinds`, only those are looked for. Raises `InvalidOption` for an unknown one.
    """
    return _find(PROBLEM_KINDS, kinds, figures or read(using=using), thresholds or Thresholds())


def warnings(
    *,
    thresholds: Thresholds | None = None,
    figures: Figures | None = None,
    kinds: Collection[str] | None = None,
    using: str | None = None,
) -> list[Problem]:
    """Return the states that hold work back but may be intended, such as pauses. See `problems()`."""
    return _find(WARNING_KINDS, kinds, figures or read(using=using), thresholds or Thresholds())


def _find(
    among: tuple[Kind, ...], kinds: Collection[str] | None, figures: Figures, thresholds: Thresholds
) -> list[Problem]:
    known = PROBLEM_KINDS + WARNING_KINDS
    if kinds is not None and (isinstance(kinds, str) or not isinstance(kinds, Collection)):
        raise InvalidOption("kinds", f"kinds is a list of names, not {shown(kinds)}")
    for kind in kinds or ():
        if kind not in known:
            raise InvalidOption("kinds", f"a kind is one of {', '.join(known)}, not {shown(kind)}")
    wanted = [kind for kind in among if kinds is None or kind in kinds]
    rules = [rule for rule, own in _RULES.items() if own.intersection(wanted)]
    with index_scans_only(figures.using):
        found = {problem.kind: problem for rule in rules for problem in rule(figures, thresholds)}
    return [found[kind] for kind in wanted if kind in found]
