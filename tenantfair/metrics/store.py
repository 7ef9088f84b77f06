"""Holds what this process has counted.

The values are a plain dictionary and not prometheus-client's metric objects, so that a claim takes one lock
for all of its counters, and a supervisor can add up its children's values without files on disk.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, lru_cache
from threading import Lock
from typing import Any, Final

from tenantfair.metrics.families import FAMILIES, OTHER, Histogram
from tenantfair.signals import claim_observed

Key = tuple[str, tuple[tuple[str, str], ...]]

_BY_NAME: Final = {family.name: family for family in FAMILIES}
_lock: Final = Lock()
_values: Final[dict[Key, float]] = {}


def increment(name: str, amount: float = 1, /, **labels: str) -> None:
    """Add `amount` to one counter. Raises `KeyError` for a family or label that is not in `FAMILIES`."""
    _add([(_key(name, tuple(labels.items())), amount)])


def _add(amounts: Iterable[tuple[Key, float]]) -> None:
    """Add to several counters atomically."""
    with _lock:
        for key, amount in amounts:
            _values[key] = _values.get(key, 0) + amount


@lru_cache(maxsize=512)
def _key(name: str, given: tuple[tuple[str, str], ...]) -> Key:
    """Return the counter's key. A label value that the family does not declare becomes `OTHER`."""
    labels, allowed = dict(given), _BY_NAME[name].labels
    if labels.keys() != allowed.keys():
        raise KeyError(f"{name} has the labels {sorted(allowed)}, not {sorted(labels)}")
    return name, tuple(
        (label, labels[label] if labels[label] in values else OTHER) for label, values in allowed.items()
    )


def observe(histogram: Histogram, seconds: Sequence[float]) -> None:
    total, buckets = histogram_keys(histogram)
    bounds = histogram.bounds
    _add([(total, sum(seconds)), *[(buckets[bisect_left(bounds, each)], 1) for each in seconds]])


@cache
def histogram_keys(histogram: Histogram) -> tuple[Key, list[Key]]:
    """Return the keys of a histogram's sum and of its buckets, which are not cumulative here."""
    bounds = [*(str(float(bound)) for bound in histogram.bounds), "+Inf"]
    return (histogram.name, ()), [(histogram.name, (("le", bound),)) for bound in bounds]


def snapshot() -> dict[Key, float]:
    """Return all counters that have been incremented, by family name and (label, value) pairs."""
    return {key: value for key, value in export().items() if key[0] in _BY_NAME}


def export() -> dict[Key, float]:
    """Return the counters and the histograms. The exports of several processes add up key by key."""
    with _lock:
        return dict(_values)


def take() -> dict[Key, float]:
    """Return the export and clear it, so that another process can `merge()` it."""
    with _lock:
        taken = dict(_values)
        _values.clear()
    return taken


def merge(exported: Mapping[Key, float]) -> None:
    """Add what another process has counted."""
    _add(exported.items())


def _count_claim(
    *,
    engine: str,
    result: str,
    phase: str | None,
    demand: int,
    duration: float,
    inspections: int,
    outcomes: Mapping[str, int],
    denials: Mapping[str, int],
    claim_attempts: int,
    **_: Any,
) -> None:
    amounts = [
        (_key("tenantfair_claim_calls_total", (("engine", engine), ("result", result))), 1.0),
        (_key("tenantfair_claim_seconds_total", ()), duration),
        (_key("tenantfair_claim_demand_total", ()), demand),
        (_key("tenantfair_claim_inspections_total", ()), inspections),
        (_key("tenantfair_claim_attempts_total", ()), claim_attempts),
    ]
    for outcome, count in outcomes.items():
        if count:
            amounts.append((_key("tenantfair_claim_outcomes_total", (("outcome", outcome),)), count))
    for disposition, count in denials.items():
        if count:
            amounts.append((_key("tenantfair_claim_denials_total", (("disposition", disposition),)), count))
    if phase is not None:
        amounts.append((_key("tenantfair_claim_contentions_total", (("phase", phase),)), 1))
    if poisoned := outcomes.get("admitted_poison"):
        amounts.append((_key("tenantfair_admission_releases_total", (("reason", "poison"),)), poisoned))
    _add(amounts)


def connect() -> None:
    """Count claims from now on; calling it again changes nothing."""
    claim_observed.connect(_count_claim, weak=False, dispatch_uid="tenantfair.metrics")
