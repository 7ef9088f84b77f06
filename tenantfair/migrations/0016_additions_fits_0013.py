"""Adds the functions that share threads among limited queues. 0.3.0 and 0.4.0 work with them."""

from django.db import migrations

from tenantfair.sql import install, load, manifest, pinned

NAME = "0016_additions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0015_functions_fits_0013")]

    operations = [
        migrations.RunSQL(
            "".join(map(install, manifest.INSTALLED_BY[NAME])),
            load("lock_beside_workers") + pinned(manifest.reverse_of(NAME)),
        ),
    ]
