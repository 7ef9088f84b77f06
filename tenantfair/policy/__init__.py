"""Reads and writes caps and scheduling options, and synchronises the policy with the settings.

Every write takes an optional `expected_version`: when it is not the stored one, `StaleVersion` is raised and
nothing has changed. Without `using`, a tenant's limits are on the tenant's database, and a change of the
domain is made on each database. A tenant id of None is the tenantless scope. A write inside the caller's
transaction locks its row until that transaction ends.
"""

from tenantfair.policy.boot import SyncResult, synchronize
from tenantfair.policy.domain import (
    DefaultPolicy,
    QueueLimit,
    get_default,
    pause_domain,
    pause_task,
    put_default,
    put_reaper,
    put_scan_budget,
    resume_domain,
    resume_task,
)
from tenantfair.policy.inspection import Inspection, inspect, inspect_many, list_scopes
from tenantfair.policy.options import UNLIMITED, TenantOptions
from tenantfair.policy.queues import limit_queue, pause_queue, resume_queue
from tenantfair.policy.tenants import Override, configure, pause, put_override, reset_override, resume

__all__ = [
    "UNLIMITED",
    "DefaultPolicy",
    "Inspection",
    "Override",
    "QueueLimit",
    "SyncResult",
    "TenantOptions",
    "configure",
    "get_default",
    "inspect",
    "inspect_many",
    "limit_queue",
    "list_scopes",
    "pause",
    "pause_domain",
    "pause_queue",
    "pause_task",
    "put_default",
    "put_override",
    "put_reaper",
    "put_scan_budget",
    "reset_override",
    "resume",
    "resume_domain",
    "resume_queue",
    "resume_task",
    "synchronize",
]
