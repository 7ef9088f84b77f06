"""Replaces the functions that have changed since 0013. 0.3.0 works with them.

It is separate from 0014 for the way back: a claim that waits for the reverse has already begun in the newer
function, and needs the columns and functions of 0014 until it ends.
"""

from django.db import migrations

from tenantfair.sql import install, load, manifest, pinned

NAME = "0015_functions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0014_fields_fits_0013")]

    operations = [
        migrations.RunSQL(
            load("lock_beside_workers") + "".join(map(install, manifest.INSTALLED_BY[NAME])),
            load("lock_beside_workers") + pinned(manifest.reverse_of(NAME)),
        ),
    ]
