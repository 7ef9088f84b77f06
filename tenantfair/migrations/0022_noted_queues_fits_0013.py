"""Lets a transaction's notes name their queue."""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0021_functions_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("pending_queues")),
    ]
