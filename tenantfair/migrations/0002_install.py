"""Adds what Django's models cannot express: identity, storage options and the table of pending counts."""

from django.db import migrations

from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0001_initial")]

    operations = [
        migrations.RunSQL(install("storage")),
        migrations.RunSQL(install("pattern_indexes_drop")),
        migrations.RunSQL(install("pending_table")),
    ]
