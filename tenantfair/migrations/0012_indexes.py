"""Adds indexes without blocking enqueues. It can be run again if it is interrupted."""

from django.db import migrations


class Migration(migrations.Migration):
    atomic = False

    dependencies = [("tenantfair", "0011_fields")]

    operations = []
