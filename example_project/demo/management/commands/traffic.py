"""`manage.py traffic`: a steady trickle of runs, so that the worker of `make admin` stays busy."""

import random
import time
from datetime import timedelta
from typing import Any

from django.core.management.base import BaseCommand

from example_project.demo.sample_runs import TENANTS
from example_project.demo.sample_tasks import call_webhook, sync_bank
from tenantfair import runs
from tenantfair.models import Schedule

EACH_SECOND = 2
# A tenant with this many unfinished runs gets no more, so the backlog is bounded without a worker too.
MOST_UNFINISHED = 10
FAILING = 0.02
# More each second than the rate that `manage.py limits` gives this tenant.
OVER_THE_RATE = [runs.NewRun(task=call_webhook, args=[0.1], tenant_id="noisy")] * 3
KEPT = timedelta(days=1)


class Command(BaseCommand):
    """Runs until it is stopped."""

    help = "Enqueue a few runs of the sample tenants each second, and delete those older than a day."
    requires_system_checks = ()

    def handle(self, *args: Any, **options: Any) -> None:
        chance = random.Random(0)
        full = Schedule.objects.filter(unfinished_count__gte=MOST_UNFINISHED)
        while True:
            new = [_run(chance, tenant) for tenant in chance.sample(TENANTS, EACH_SECOND)] + OVER_THE_RATE
            skipped = set(full.values_list("pk", flat=True))
            runs.enqueue_many([run for run in new if run.tenant_id not in skipped])
            runs.prune(older_than=KEPT)
            time.sleep(1)


def _run(chance: random.Random, tenant: str) -> runs.NewRun:
    task, problem = chance.choice([(sync_bank, "timeout"), (call_webhook, "refused")])
    arguments = [round(chance.uniform(1, 4), 1), problem if chance.random() < FAILING else None]
    return runs.NewRun(task=task, args=arguments, tenant_id=tenant, retry_limit=0)
