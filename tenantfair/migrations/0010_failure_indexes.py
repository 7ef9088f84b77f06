"""Indexes failed runs and paused tenants without blocking enqueues. It can be run again if interrupted."""

from django.db import models
from django.db.models.functions import Coalesce, Left

from tenantfair.migrations._operations import ForwardOnly, ReplaceIndexConcurrently

PREFIXES: dict[str, list[models.F | models.Func]] = {
    "tenantfair_run_failures": [],
    "tenantfair_run_task_failures": [Left("task_path", 255)],
    "tenantfair_run_scope_failures": [models.F("scope_key")],
}


class Migration(ForwardOnly):
    atomic = False

    dependencies = [("tenantfair", "0009_monitoring")]

    operations = [
        ReplaceIndexConcurrently(
            model_name="partition",
            index=models.Index(
                name="tenantfair_partition_paused", fields=["scope_key"], condition=models.Q(paused=True)
            ),
        ),
        *(
            ReplaceIndexConcurrently(
                model_name="run",
                index=models.Index(
                    *prefix,
                    Coalesce("finished_at", "poisoned_at"),
                    models.F("id"),
                    name=name,
                    condition=models.Q(status="failed") | models.Q(poisoned_at__isnull=False),
                ),
            )
            for name, prefix in PREFIXES.items()
        ),
    ]
