"""The figures of a domain, for the dashboard, the Prometheus collector and health checks.

Every function only reads, and reads a bounded number of rows however many runs and tenants there are.
"""

from tenantfair.monitoring.figures import Figures, order_tenants, rank, read, totals, worst_waits
from tenantfair.monitoring.findings import Problem, Thresholds, problems
from tenantfair.monitoring.records import CAUSES, LIMIT_CAUSES, Count, TenantLoad, Totals, Wait

__all__ = [
    "CAUSES",
    "LIMIT_CAUSES",
    "Count",
    "Figures",
    "Problem",
    "TenantLoad",
    "Thresholds",
    "Totals",
    "Wait",
    "order_tenants",
    "problems",
    "rank",
    "read",
    "totals",
    "worst_waits",
]
