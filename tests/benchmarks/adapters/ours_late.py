"""Twelve tenants that are late in one queue, in the middle of a crowd that waits in another."""

import json
from contextlib import suppress
from datetime import timedelta
from io import StringIO

from django.core.management import CommandError, call_command
from django.utils import timezone

from tests.benchmarks.adapters import timed
from tests.benchmarks.adapters.ours import install, noop  # noqa: F401

# isort: split
from tenantfair import policy
from tenantfair.models import Run, WorkerStatus


def stage(tenants):
    policy.synchronize()
    now, half = timezone.now(), tenants // 2
    for queue, number, minutes in (("slow", half, 30), ("default", 12, 20), ("slow", half, 10)):
        due = now - timedelta(minutes=minutes)
        Run.objects.bulk_create(
            Run(tenant_id=f"{minutes}-{each}", task_path=noop.module_path, queue_name=queue, wake_at=due)
            for each in range(number)
        )
    WorkerStatus.objects.create(worker_id="full", pid=1, threads=10, busy=10, seen_at=now + timedelta(days=1))


def time_health():
    out = StringIO()

    def check():
        with suppress(CommandError):
            call_command("tenantfair_health", "--format=json", "--timeout=1m", stdout=out)

    milliseconds, _ = timed(check)
    problems = json.loads(out.getvalue())["problems"]
    assert [each["wait"]["queue"] for each in problems if each["kind"] == "queue_late"] == ["default"]
    return milliseconds
