"""Adds columns for a periodic task's last schedule, and for the full databases that runs wait for."""

from django.db import migrations, models

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.migrations._operations import ForwardOnly


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0031_functions_fits_0029")]

    operations = [
        lock_with_parking(),
        migrations.AddField("periodictask", "last_schedule", models.TextField(editable=False, null=True)),
        migrations.AddField("workerstatus", "awaited", models.JSONField(editable=False, null=True)),
    ]
