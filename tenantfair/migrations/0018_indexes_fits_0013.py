"""Adds the index of serial keys without blocking enqueues. It can be run again if it is interrupted."""

from django.db import migrations, models

from tenantfair.migrations._operations import ReplaceIndexConcurrently
from tenantfair.sql import load


class Migration(migrations.Migration):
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
        migrations.RunSQL(migrations.RunSQL.noop, load("require_no_run_behind")),
    ]
