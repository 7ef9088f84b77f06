"""Adds the function that gives the claim a run's whole row. It changes nothing that exists."""

from django.db import migrations

from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0010_failure_indexes")]

    operations = [
        migrations.RunSQL(install("tenantfair_claimed_run.v1"), "DROP FUNCTION tenantfair_claimed_run"),
    ]
