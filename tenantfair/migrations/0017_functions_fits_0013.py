"""Replaces the functions and indexes that have changed since 0015. 0.3.0 and 0.4.0 work with them.

It is separate from 0016 for the way back: a claim that waits for the reverse has already begun in the newer
function, and needs the functions of 0016 until it ends.
"""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install, load, manifest, pinned

NAME = "0017_functions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0016_additions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(load("drop_parking_indexes"), load("restore_parking_indexes")),
        migrations.RunSQL(install("tenantfair_era_indexes.v1"), load("tenantfair_era_indexes.v1.reverse")),
        migrations.RunSQL(
            "".join(map(install, manifest.INSTALLED_BY[NAME])), pinned(manifest.reverse_of(NAME))
        ),
        lock_with_parking(),
    ]
