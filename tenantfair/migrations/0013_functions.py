"""Gives a time of arrival to the tenants that have moved here."""

from django.db import migrations

from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install, load


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0012_indexes")]

    operations = [
        migrations.RunSQL(load("lock_beside_workers")),
        migrations.RunSQL(install("record_arrivals")),
    ]
