"""Adds functions. Written by `make sql`; do not edit."""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0027_call_types_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("0028_new_functions"), install("0028_new_functions.reverse")),
        lock_with_parking(),
    ]
