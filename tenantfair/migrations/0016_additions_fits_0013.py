"""Adds eras, serial keys, timed waits and kept progress."""

from django.db import migrations, models

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0015_functions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("era_table")),
        migrations.AddField(
            "run", "serial_key", models.TextField(db_collation="C", null=True, verbose_name="serial key")
        ),
        migrations.AddField(
            "run", "key_held_since", models.DateTimeField(null=True, verbose_name="got its key at")
        ),
        migrations.AddField("run", "wait_until", models.DateTimeField(null=True)),
        migrations.AddField("run", "last_progress", models.JSONField(null=True)),
        migrations.AddField("progress", "reported_at", models.DateTimeField(null=True)),
        migrations.RunSQL(install("handover_table")),
    ]
