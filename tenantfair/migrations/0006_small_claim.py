"""Adds the foreign key from a member to its parent."""

from django.db import migrations

from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install, load


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0005_scheduling_indexes")]

    operations = [
        migrations.RunSQL(load("lock_domain")),
        migrations.RunSQL(install("parent_key")),
    ]
