"""Adds the eras of nudges and alarms, and new functions. 0.3.0 and 0.4.0 work with them."""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install, load, manifest, pinned

NAME = "0016_additions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0015_functions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("tenantfair_era_table.v1"), load("tenantfair_era_table.v1.reverse")),
        migrations.RunSQL(
            "".join(map(install, manifest.INSTALLED_BY[NAME])), pinned(manifest.reverse_of(NAME))
        ),
        lock_with_parking(),
    ]
