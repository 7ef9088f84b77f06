"""A project on tenantfair 0.1.0. The upgrade test runs it in a process that imports that version."""

from datetime import timedelta

import serving

serving.configure(__name__)

# ruff: noqa: E402
from django.contrib import admin
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import transaction
from django.test import Client
from django.urls import path, reverse
from django.utils import timezone

from tenantfair import policy, runs, testing
from tenantfair.backend import for_tenant
from tenantfair.claim import claim_due
from tenantfair.compat import task
from tenantfair.models import Run

urlpatterns = [path("admin/", admin.site.urls)]
client = Client()
enqueued = []


@task
def add(number):
    return number + 1


def install():
    call_command("migrate", verbosity=0)
    policy.synchronize()
    client.force_login(User.objects.create_superuser("operator"))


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


def serve_requests():
    """Do what web processes do, and return the id of the one run that stays queued."""
    with transaction.atomic():
        result = for_tenant(add, "web").enqueue(1)
    enqueued.append(result.id)
    assert add.get_result(result.id).status == "READY"

    newcomer = f"new {len(enqueued)}"
    assert runs.cancel(enqueue(newcomer)).state == "cancelled"
    policy.put_override(f"{newcomer} with a cap", 3)
    policy.put_default(10 + len(enqueued))

    run = Run.objects.get(run_id=enqueue(newcomer))
    for page in ("policy_changelist", "partition_changelist", "run_changelist"):
        assert client.get(reverse(f"admin:tenantfair_{page}"), follow=True).status_code == 200
    assert client.get(reverse("admin:tenantfair_run_change", args=[run.pk]), follow=True).status_code == 200
    client.post(
        reverse("admin:tenantfair_run_changelist"),
        {"action": "cancel_runs", "_selected_action": [run.pk], "post": "yes"},
    )
    assert runs.get(run.run_id).state == "cancelled"
    return result.id


def results():
    return [add.get_result(run_id).return_value for run_id in enqueued]


def drain():
    return [outcome.result for outcome in testing.drain()]
