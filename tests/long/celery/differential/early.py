"""An app that comes before tenantfair, and sends a task from its `ready()`."""

import sys

from django.apps import AppConfig


class Early(AppConfig):
    name = __package__

    def ready(self):
        if "shell" in sys.argv:
            from tests.long.celery.differential import project

            project.echo.apply_async([1], task_id="sent in ready()")
