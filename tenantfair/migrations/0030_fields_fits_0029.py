"""Adds columns for the time limit of one call, and for a tenant's own caps in queues."""

from django.db import migrations, models

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.migrations._operations import ForwardOnly


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0029_functions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.AddField("run", "timeout", models.FloatField(null=True, verbose_name="time limit")),
        migrations.AddField(
            "partition", "queue_caps", models.JSONField(null=True, verbose_name="queue caps")
        ),
    ]
