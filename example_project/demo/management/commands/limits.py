"""`manage.py limits`: one example of each scheduling option, to look at in the admin."""

from typing import Any

from django.core.management.base import BaseCommand

from tenantfair import policy


class Command(BaseCommand):
    """Configures customers that `manage.py load` creates."""

    help = "Give the sample customers a weight, a rate, a group and a pause."

    def handle(self, *args: Any, **options: Any) -> None:
        policy.configure("quiet-01", weight=3)
        policy.configure("noisy", rate="120/m", burst=10)
        policy.configure("quiet-02", parent="reseller")
        policy.configure("quiet-03", parent="reseller")
        policy.pause("quiet-04")
