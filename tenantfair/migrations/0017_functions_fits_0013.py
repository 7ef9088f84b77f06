"""Puts the era first in the indexes of nudges and alarms."""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0016_additions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("era_indexes")),
    ]
