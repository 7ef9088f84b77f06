"""`manage.py samples`: runs in every state, to look at in the admin."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand

from example_project.demo import sample_runs
from tenantfair import policy
from tenantfair.management.values import integer


class Command(BaseCommand):
    """Adds tenants of its own to those that `manage.py load` creates."""

    help = "Create a day of finished and failed runs, and one tenant's flood of queued ones."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--flood", type=integer(0), default=12_000, metavar="N", help="runs of the flood (%(default)s)"
        )

    def handle(self, *args: Any, flood: int, **options: Any) -> None:
        policy.synchronize()
        sample_runs.create(flood)
