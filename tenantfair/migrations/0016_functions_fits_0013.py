"""Replaces the functions that have changed since 0015. 0.3.0 and 0.4.0 work with them."""

from django.db import migrations

from tenantfair.sql import install, manifest, pinned

NAME = "0016_functions_fits_0013"


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0015_functions_fits_0013")]

    operations = [
        migrations.RunSQL(
            "".join(map(install, manifest.INSTALLED_BY[NAME])), pinned(manifest.reverse_of(NAME))
        ),
    ]
