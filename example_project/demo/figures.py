"""The statistics that the demo and the replay print."""

import math
from collections.abc import Collection


def percentile(values: Collection[float], share: float) -> float:
    """Return the nearest-rank percentile of `values`."""
    return sorted(values)[max(math.ceil(share * len(values)), 1) - 1]


def jain(values: Collection[float]) -> float:
    """Return Jain's index: 1 when all values are equal, 1/n when one has everything."""
    squares = len(values) * sum(value * value for value in values)
    return sum(values) ** 2 / squares if squares else 1.0
