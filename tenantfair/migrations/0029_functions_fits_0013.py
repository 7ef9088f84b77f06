"""Installs the functions and triggers that have changed. Written by `make sql`; do not edit."""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0028_new_functions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("0029_functions"), install("0029_functions.reverse")),
        lock_with_parking(),
    ]
