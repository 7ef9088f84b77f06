"""Adds two indexes without blocking enqueues. It can be run again if it is interrupted."""

from django.db import models
from django.db.models.functions import Left
from django.db.models.lookups import Exact

from tenantfair.migrations._operations import ForwardOnly, ReplaceIndexConcurrently


class Migration(ForwardOnly):
    atomic = False

    dependencies = [("tenantfair", "0017_functions_fits_0013")]

    operations = [
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_serial",
                fields=["scope_key", "serial_key", "key_held_since", "enqueued_at", "id"],
                condition=models.Q(finished_at__isnull=True, serial_key__isnull=False),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                Left("task_path", 255),
                models.F("finished_at"),
                name="tenantfair_run_task_completed",
                condition=models.Q(
                    Exact(
                        models.Func("finished_at", function="num_nulls", output_field=models.IntegerField()),
                        0,
                    ),
                    status="completed",
                ),
            ),
        ),
    ]
