"""Installs new and changed functions, and a column for a worker's reserve. 0.3.0 works with both."""

from django.db import migrations, models

from tenantfair.sql import install, load, manifest, pinned

NAME = "0014_functions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0013_functions")]

    operations = [
        migrations.RunSQL(
            # With the locks, no claim or commit calls functions of both versions.
            load("lock_beside_workers") + "".join(map(install, manifest.INSTALLED_BY[NAME])),
            load("lock_beside_workers") + pinned(manifest.reverse_of(NAME)),
        ),
        migrations.AddField(
            "workerstatus", "reserve", models.IntegerField(db_default=0, verbose_name="reserved threads")
        ),
        # The reverse, too, has to take its locks in order.
        migrations.RunSQL(migrations.RunSQL.noop, load("lock_beside_workers")),
    ]
