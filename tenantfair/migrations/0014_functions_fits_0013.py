"""Installs the functions that are new or have changed since 0013. The code of 0.3.0 works with them."""

from django.db import migrations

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
    ]
