"""Restates the findings that a state of the server explains, so that they blame nothing else."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from django.utils import translation

from tenantfair.db import Database
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.records import Kind, Problem
from tenantfair.runs.explanation import server_waits
from tenantfair.runs.explanation.server_waits import Held, ServerWait

# What remains of each message without its culprit and its advice.
_SYMPTOMS: Final[Mapping[Kind, str]] = {
    "no_worker": "No worker reports.",
    "too_few_workers": "Workers that report: {value:.0f}.",
    "queue_unserved": "A run has waited {value:.0f} s.",
    "stalled": "Work has been stalled for {value:.0f} s.",
    "queue_late": "The queue {name!r} is late: a run has waited {value:.0f} s.",
    "long_wait": "A run has waited {value:.0f} s.",
    "expired_leases": "Leases have expired.",
    "schedule_not_firing": "A periodic task is overdue.",
    "slow_run": "A run has been running for {value:.0f} s.",
    "workers_behind": "A run has waited {value:.0f} s.",
    "long_at_cap": "A run has waited {value:.0f} s.",
}
# No lock or standby causes these.
_OWN_CAUSES: Final = frozenset({"paused", "rate_limited", "behind_key"})


def explained(found: list[Problem], figures: Figures) -> list[Problem]:
    """Return `found` with what the server makes work wait for. It asks only if work is held up."""
    held_up = [each for each in found if _may_be_explained(each)]
    # A long run alone holds nobody up.
    if figures.among is not None or all(each.kind == "slow_run" for each in held_up):
        return found
    database = Database(figures.using)
    waits, causes = server_waits.read_server_waits(database, figures.capacity), {}
    for each in held_up:
        due = each.wait
        held = Held(due.scope_key, due.queue, due.cause, due.since) if due else Held()
        if wait := server_waits.in_the_way(waits, held, figures.capacity, database):
            causes[each] = wait
    if causes:
        causes |= {each: next(iter(causes.values())) for each in held_up if each.kind == "slow_run"}
    return [_restated(each, causes[each]) if each in causes else each for each in found]


def _may_be_explained(problem: Problem) -> bool:
    has_own_cause = (
        problem.is_read_only or problem.error or (problem.wait and problem.wait.cause in _OWN_CAUSES)
    )
    return problem.kind in _SYMPTOMS and not has_own_cause


def _restated(problem: Problem, wait: ServerWait) -> Problem:
    with translation.override(None):
        parts = [
            _SYMPTOMS[problem.kind].format(value=problem.value, name=problem.name),
            server_waits.sentence(wait.waits_for, wait.sessions, wait.full_database),
            wait.holder and f"It is held by: {wait.holder}.",
            server_waits.advice(wait.waits_for, wait.full_database),
        ]
    blameless = replace(problem, held_by=None, has_long_runs=False, slowdown=0, locked_by="")
    return replace(
        blameless,
        message=" ".join(filter(None, parts)),
        waits_for=wait.waits_for,
        waiting_sessions=wait.sessions,
        lock_holder=wait.holder,
        full_database=wait.full_database,
    )
