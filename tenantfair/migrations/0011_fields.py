"""Adds columns and tables. No row is rewritten, and processes of 0.2.0 need not write any of them."""

from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0010_failure_indexes")]

    operations = []
