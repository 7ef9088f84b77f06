"""Adds columns for reserves, queue limits and the survey."""

from typing import Any

from django.db import migrations, models

from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import load


def _add_to_policy(name: str, default: type, **options: Any) -> migrations.AddField:
    empty = models.Value(default(), models.JSONField())
    return migrations.AddField("policy", name, models.JSONField(default=default, db_default=empty, **options))


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0013_functions")]

    operations = [
        migrations.RunSQL(load("lock_beside_workers")),
        _add_to_policy("queue_pause_ends", dict, verbose_name="queues paused until"),
        _add_to_policy("queue_limits", dict, verbose_name="queue limits"),
        _add_to_policy("configured_queue_limits", dict, editable=False),
        _add_to_policy("queue_buckets", dict, editable=False),
        _add_to_policy("queue_order", list, editable=False),
        migrations.AddField(
            "workerstatus", "reserve", models.IntegerField(db_default=0, verbose_name="reserved threads")
        ),
        migrations.AddField("survey", "gauges", models.JSONField(null=True)),
        migrations.AddField("survey", "backlog", models.JSONField(null=True)),
    ]
