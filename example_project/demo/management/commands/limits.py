"""`manage.py limits`: one example of each scheduling option, to look at in the admin."""

from typing import Any

from django.core.management.base import BaseCommand

from example_project.demo.sample_tasks import export_to_crm
from tenantfair import policy, runs


class Command(BaseCommand):
    """Configures customers that `manage.py load` creates."""

    help = "Give the sample customers a weight, a rate, a group, a pause, and limits and a hold in a queue."

    def handle(self, *args: Any, **options: Any) -> None:
        policy.configure("quiet-01", weight=3)
        policy.configure("noisy", rate="120/m", burst=10)
        policy.configure("quiet-02", parent="reseller")
        policy.configure("quiet-03", parent="reseller")
        policy.pause("quiet-04")
        policy.configure("quiet-05", queue_caps={"slow": 2}, queue_rates={"slow": "60/m"})
        # The first of these holds the tenant, and the others wait.
        runs.enqueue_many([runs.NewRun(task=export_to_crm, tenant_id="quiet-05")] * 5)
