"""Caps and scheduling options: read, write by compare-and-set, inspect, and synchronise with settings.

Every write takes an optional `expected_version`: when it is not the stored one, `StaleVersion` is raised and
nothing has changed. Without `using`, a tenant's limits are on the tenant's database, and a change of the
domain is made on each database. A tenant id of None is the tenantless scope. A write inside the caller's
transaction holds its row until that transaction ends.
"""

from tenantfair.policy.boot import restore_policy_row, synchronize
from tenantfair.policy.caps import get_default, put_default, put_override, put_scan_budget, reset_override
from tenantfair.policy.inspection import inspect, inspect_many, list_scopes
from tenantfair.policy.options import configure, pause, resume
from tenantfair.policy.pauses import pause_domain, pause_queue, resume_domain, resume_queue
from tenantfair.policy.reaper import put_reaper
from tenantfair.policy.records import DefaultPolicy, Inspection, Override, SyncResult, TenantOptions

__all__ = [
    "DefaultPolicy",
    "Inspection",
    "Override",
    "SyncResult",
    "TenantOptions",
    "configure",
    "get_default",
    "inspect",
    "inspect_many",
    "list_scopes",
    "pause",
    "pause_domain",
    "pause_queue",
    "put_default",
    "put_override",
    "put_reaper",
    "put_scan_budget",
    "reset_override",
    "restore_policy_row",
    "resume",
    "resume_domain",
    "resume_queue",
    "synchronize",
]
