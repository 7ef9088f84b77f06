"""`manage.py feed`: enqueues a schedule of jobs, each at its time."""

import json
import sys
import time
from collections import deque
from typing import Any
from uuid import UUID

from django.core.management.base import BaseCommand, CommandError

from example_project.demo.engines import PATIENCE_SECONDS, Job
from example_project.demo.tasks import stand_in
from tenantfair import runs
from tenantfair.conf import get_settings


class Command(BaseCommand):
    """Reads the schedule from standard input.

    It first waits for one run that is not measured, so that no job's wait includes the worker's start.
    """

    help = "Enqueue stand-ins for jobs: JSON lines of [at, user, seconds], in the order of `at`."
    requires_system_checks = ()

    def handle(self, *args: Any, **options: Any) -> None:
        schedule = deque(Job(*json.loads(line)) for line in sys.stdin)
        _wait_for(runs.enqueue_many([_stand_in(Job(0, "", 0))])[0])
        began = time.monotonic()
        while schedule:
            time.sleep(max(began + schedule[0].at - time.monotonic(), 0))
            elapsed = time.monotonic() - began
            due = []
            while schedule and schedule[0].at <= elapsed:
                due.append(_stand_in(schedule.popleft()))
            runs.enqueue_many(due)


def _stand_in(job: Job) -> runs.NewRun:
    named = get_settings().tenant_mode == "required"
    tenant = (job.user or runs.TENANTLESS) if named else None
    return runs.NewRun(task=stand_in, args=[job.user, job.seconds], tenant_id=tenant)


def _wait_for(run_id: UUID) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while runs.get(run_id).state != "completed":
        if time.monotonic() > deadline:
            raise CommandError("no worker completed the first run")
        time.sleep(0.05)
