"""The figures of a domain, for the dashboard, the Prometheus collector and health checks.

Every function but `request_drain` only reads, and reads a bounded number of rows however many runs and
tenants there are.
"""

from tenantfair.core.reasons import CAUSES
from tenantfair.monitoring.activity import FailureGroup, Point, failure_groups, series
from tenantfair.monitoring.figures import Figures, Totals, order_tenants, rank, read, totals, worst_waits
from tenantfair.monitoring.findings import Problem, Thresholds, problems, warnings
from tenantfair.monitoring.loads import Count, TenantLoad, Wait
from tenantfair.monitoring.wanted import wanted_threads
from tenantfair.monitoring.workers import request_drain

__all__ = [
    "CAUSES",
    "Count",
    "FailureGroup",
    "Figures",
    "Point",
    "Problem",
    "TenantLoad",
    "Thresholds",
    "Totals",
    "Wait",
    "failure_groups",
    "order_tenants",
    "problems",
    "rank",
    "read",
    "request_drain",
    "series",
    "totals",
    "wanted_threads",
    "warnings",
    "worst_waits",
]
