"""A project on tenantfair 0.1.0. The upgrade test runs it in a process that imports that version."""

from datetime import timedelta

import serving

serving.configure(__name__, TENANTFAIR={"DEFAULT_MAX_ACTIVE_RUNS": 10})

# ruff: noqa: E402
from django.core.management import call_command
from django.utils import timezone

from tenantfair import policy, runs
from tenantfair.claim import claim_due
from tenantfair.compat import task
from tenantfair.models import Run


@task
def add(number):
    return number + 1


def install():
    call_command("migrate", "tenantfair", verbosity=0)
    policy.synchronize()


def enqueue(tenant, **options):
    return runs.enqueue(add, args=[1], tenant_id=tenant, **options)


def populate():
    """Give each state a tenant of that name, and return the states of all runs."""
    now = timezone.now()
    policy.put_override("full", 1)
    for tenant in ("full", "full", "ready", "expired", "waiting", "poisoned", "completed", "failed"):
        enqueue(tenant)
    leases = {lease.tenant_id: lease for lease in claim_due(100).leases}
    runs.finish([runs.Completed(leases["completed"], 2)])
    free = {"claim_token": None, "claimed_at": None, "claimed_by": None}
    idle = free | {"tenant_admitted_at": None}
    for tenant, columns in {
        "full": {"claimed_at": now + timedelta(hours=1)},
        "ready": free | {"wake_at": now},
        "expired": {"claimed_at": now - timedelta(hours=1)},
        "waiting": idle | {"status": "waiting"},
        "poisoned": idle | {"poisoned_at": now, "poison_reason": "max_claim_attempts_exceeded"},
        "failed": idle | {"status": "failed", "finished_at": now},
    }.items():
        Run.objects.filter(run_id=leases[tenant].run_id).update(**columns)
    runs.cancel(enqueue("cancelled"))
    Run.objects.filter(run_id=enqueue("scheduled")).update(wake_at=now + timedelta(days=1))
    for _ in range(12):
        enqueue("queued")
    Run.objects.create(task_path="site_0_1_0.add", args=[1], wake_at=now)
    return [runs.get(run_id).state for run_id in Run.objects.values_list("run_id", flat=True)]
