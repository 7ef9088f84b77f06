"""Indexes the failed and cancelled runs of each tenant, without blocking workers while the index is built."""

from django.db import models

from tenantfair.migrations._operations import ForwardOnly, ReplaceIndexConcurrently


class Migration(ForwardOnly):
    atomic = False

    dependencies = [("tenantfair", "0002_install")]

    operations = [
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                condition=models.Q(("status__in", ["failed", "cancelled"])),
                fields=["scope_key", "status", "id"],
                name="tenantfair_run_unsuccessful",
            ),
        ),
    ]
