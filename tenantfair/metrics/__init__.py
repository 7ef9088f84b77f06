"""The counters and histograms of this process. No label names a tenant or run.

`connect()` counts claims from the `claim_observed` signal; a worker counts the rest by `increment()`.
`snapshot()` is a consistent copy of the counters, `render()` the Prometheus text format, version 0.0.4.
The gauges of the whole domain are in `tenantfair.monitoring.prometheus`.
"""

from tenantfair.metrics.exposition import CONTENT_TYPE, render
from tenantfair.metrics.families import FAMILIES, Family
from tenantfair.metrics.store import connect, increment, snapshot

__all__ = ["CONTENT_TYPE", "FAMILIES", "Family", "connect", "increment", "render", "snapshot"]
