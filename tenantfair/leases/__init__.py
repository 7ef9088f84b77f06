"""Lists expired leases, and ends them on an operator's request.

`using` names a database alias; without it a call covers every database. `among` is a queryset of runs that
limits a call, for example to some tenants.
"""

from tenantfair.leases.expired import StaleLease, count_stale, stale
from tenantfair.leases.reaping import ReapedLease, ReapResult, reap

__all__ = ["ReapResult", "ReapedLease", "StaleLease", "count_stale", "reap", "stale"]
