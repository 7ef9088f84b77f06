"""The admin's pages: the dashboard, tenants, runs, tasks, queues, workers, periodic tasks and more.

They are registered with Django's default site. To use another base class, put the mixin in front of it.

Payloads need the permission `view_payload`; claim tokens are never shown. Every change is a POST; runs,
partitions and the policy change only through `tenantfair.runs` and `tenantfair.policy`.
"""

from django.contrib import admin

from tenantfair.admin.batches import BatchAdmin, BatchAdminMixin
from tenantfair.admin.dashboard.page import DashboardAdmin, DashboardAdminMixin
from tenantfair.admin.history import AuditEntryAdmin, AuditEntryAdminMixin
from tenantfair.admin.leases import LeaseAdmin, LeaseAdminMixin
from tenantfair.admin.periodic.page import PeriodicTaskAdmin, PeriodicTaskAdminMixin
from tenantfair.admin.policy import PolicyAdmin, PolicyAdminMixin
from tenantfair.admin.queues import QueueAdmin, QueueAdminMixin
from tenantfair.admin.runs.page import RunAdmin, RunAdminMixin
from tenantfair.admin.tasks import TaskAdmin, TaskAdminMixin
from tenantfair.admin.tenants.page import PartitionAdmin, PartitionAdminMixin
from tenantfair.admin.workers import WorkerAdmin, WorkerAdminMixin
from tenantfair.models import (
    AuditEntry,
    Batch,
    Dashboard,
    Lease,
    Partition,
    PeriodicTask,
    Policy,
    Queue,
    Run,
    Task,
    WorkerStatus,
)

__all__ = [
    "AuditEntryAdmin",
    "AuditEntryAdminMixin",
    "BatchAdmin",
    "BatchAdminMixin",
    "DashboardAdmin",
    "DashboardAdminMixin",
    "LeaseAdmin",
    "LeaseAdminMixin",
    "PartitionAdmin",
    "PartitionAdminMixin",
    "PeriodicTaskAdmin",
    "PeriodicTaskAdminMixin",
    "PolicyAdmin",
    "PolicyAdminMixin",
    "QueueAdmin",
    "QueueAdminMixin",
    "RunAdmin",
    "RunAdminMixin",
    "TaskAdmin",
    "TaskAdminMixin",
    "WorkerAdmin",
    "WorkerAdminMixin",
]

admin.site.register(Dashboard, DashboardAdmin)
admin.site.register(AuditEntry, AuditEntryAdmin)
admin.site.register(Policy, PolicyAdmin)
admin.site.register(Partition, PartitionAdmin)
admin.site.register(Run, RunAdmin)
admin.site.register(Task, TaskAdmin)
admin.site.register(Queue, QueueAdmin)
admin.site.register(Batch, BatchAdmin)
admin.site.register(WorkerStatus, WorkerAdmin)
admin.site.register(Lease, LeaseAdmin)
admin.site.register(PeriodicTask, PeriodicTaskAdmin)
