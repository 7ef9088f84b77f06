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
from tenantfair.monitoring.findings.records import KINDS, Kind

# Each kind that the default thresholds can give has a function of its name in one of these modules.
_WORDS: Final[Mapping[Kind, Callable[[Problem, Links], Alert]]] = {
    kind: getattr(module, kind)
    for module in (pauses, periodic, runs, workers)
    for kind in KINDS
    if hasattr(module, kind)
}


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
