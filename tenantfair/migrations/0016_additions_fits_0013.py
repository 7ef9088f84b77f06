"""Adds eras, serial keys, timed waits, kept progress and new functions. 0.3.0 and 0.4.0 work with them."""

from django.db import migrations, models

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install, load, manifest, pinned

NAME = "0016_additions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0015_functions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("tenantfair_era_table.v1"), load("tenantfair_era_table.v1.reverse")),
        migrations.AddField(
            "run", "serial_key", models.TextField(db_collation="C", null=True, verbose_name="serial key")
        ),
        migrations.AddField(
            "run", "key_held_since", models.DateTimeField(null=True, verbose_name="got its key at")
        ),
        migrations.AddField("run", "wait_until", models.DateTimeField(null=True)),
        migrations.AddField("run", "last_progress", models.JSONField(null=True)),
        migrations.AddField("progress", "reported_at", models.DateTimeField(null=True)),
        migrations.RunSQL(
            install("tenantfair_handover_table.v1"), load("tenantfair_handover_table.v1.reverse")
        ),
        migrations.RunSQL(
            "".join(map(install, manifest.INSTALLED_BY[NAME])),
            pinned(load("drop_serial_triggers") + manifest.reverse_of(NAME)),
        ),
        lock_with_parking(),
    ]
