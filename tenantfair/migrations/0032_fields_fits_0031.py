"""Adds a column for the schedule that a periodic task had when a worker last read it."""

from django.db import migrations, models

from tenantfair.migrations._operations import ForwardOnly


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0031_functions_fits_0029")]

    operations = [
        migrations.AddField("periodictask", "last_schedule", models.TextField(editable=False, null=True)),
    ]
