"""Lets a transaction's notes name their queue. Releases from 0.3.0 on work with that."""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0021_functions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("noted_queues.v1"), install("noted_queues.v1.reverse")),
        lock_with_parking(),
    ]
