"""The tables, with every rule about a single row as a constraint in the database.

Rules that span rows (counts, ring positions, ownership) are triggers, installed by migration from `sql/`. So
are the functions that constraints and defaults call, and the rule about a scope key.
Read rows freely. `PeriodicTask` is an ordinary model; write the others only through `tenantfair.runs` and
`tenantfair.policy`.
"""

# First, because it refuses a project that has not installed the app.
from tenantfair.models import base  # noqa: F401
from tenantfair.models.audit import AuditEntry
from tenantfair.models.batches import Batch
from tenantfair.models.monitoring import (
    ActivityBucket,
    Dashboard,
    FailureBucket,
    Queue,
    Survey,
    Task,
    WorkerStatus,
)
from tenantfair.models.periodic import PeriodicTask, PeriodicTick
from tenantfair.models.policy import MAX_SCAN_BUDGET, MIN_SCAN_BUDGET, Partition, Policy, Schedule
from tenantfair.models.progress import Progress
from tenantfair.models.runs import Lease, Run

__all__ = [
    "MAX_SCAN_BUDGET",
    "MIN_SCAN_BUDGET",
    "ActivityBucket",
    "AuditEntry",
    "Batch",
    "Dashboard",
    "FailureBucket",
    "Lease",
    "Partition",
    "PeriodicTask",
    "PeriodicTick",
    "Policy",
    "Progress",
    "Queue",
    "Run",
    "Schedule",
    "Survey",
    "Task",
    "WorkerStatus",
]
