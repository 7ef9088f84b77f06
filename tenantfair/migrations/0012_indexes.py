"""Adds indexes without blocking enqueues. It can be run again if it is interrupted."""

from django.db import migrations, models

from tenantfair.migrations._operations import ReplaceIndexConcurrently


class Migration(migrations.Migration):
    atomic = False

    dependencies = [("tenantfair", "0011_fields")]

    operations = [
        ReplaceIndexConcurrently(
            model_name="partition",
            index=models.Index(
                name="tenantfair_partition_isolated",
                fields=["scope_key"],
                condition=models.Q(isolation__isnull=False),
            ),
        ),
    ]
