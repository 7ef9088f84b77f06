"""Replaces the functions that have changed since 0015. 0.3.0 and 0.4.0 work with them.

It is separate from 0016 for the way back: a claim that waits for the reverse has already begun in the newer
function, and needs the functions of 0016 until it ends.
"""

from django.db import migrations

from tenantfair.sql import install, load, manifest, pinned

NAME = "0017_functions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0016_additions_fits_0013")]

    operations = [
        migrations.RunSQL(
            load("lock_beside_workers") + "".join(map(install, manifest.INSTALLED_BY[NAME])),
            load("lock_beside_workers") + pinned(manifest.reverse_of(NAME)),
        ),
    ]
