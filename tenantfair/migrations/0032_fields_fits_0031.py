"""Adds columns for places, rates in queues, a periodic task's last schedule, and full databases."""

from django.db import migrations, models

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0031_functions_fits_0029")]

    operations = [
        lock_with_parking("tenantfair_handover"),
        migrations.RunSQL(install("places")),
        migrations.AddField(
            "policy",
            "queue_rates",
            models.JSONField(
                db_default=models.Value({}, models.JSONField()), default=dict, verbose_name="queue rates"
            ),
        ),
        migrations.AddField(
            "partition", "queue_rates", models.JSONField(null=True, verbose_name="queue rates")
        ),
        migrations.AddField("partition", "queue_buckets", models.JSONField(null=True)),
        migrations.AddField("periodictask", "last_schedule", models.TextField(editable=False, null=True)),
        migrations.AddField("workerstatus", "awaited", models.JSONField(editable=False, null=True)),
        migrations.AddField("run", "metadata", models.JSONField(null=True, verbose_name="metadata")),
    ]
