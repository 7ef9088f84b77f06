"""Adds columns for reserves, queue limits and the survey, and new functions. 0.3.0 works with them."""

from typing import Any

from django.db import migrations, models

from tenantfair.sql import install, load, manifest, pinned

NAME = "0014_fields_fits_0013"


def _add_to_policy(name: str, default: type, **options: Any) -> migrations.AddField:
    empty = models.Value(default(), models.JSONField())
    return migrations.AddField("policy", name, models.JSONField(default=default, db_default=empty, **options))


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0013_functions")]

    operations = [
        migrations.RunSQL(load("lock_beside_workers"), migrations.RunSQL.noop),
        _add_to_policy("queue_pause_ends", dict, verbose_name="queues paused until"),
        _add_to_policy("queue_limits", dict, verbose_name="queue limits"),
        _add_to_policy("configured_queue_limits", dict, editable=False),
        _add_to_policy("queue_buckets", dict, editable=False),
        _add_to_policy("queue_order", list, editable=False),
        migrations.RunSQL(
            "".join(map(install, manifest.INSTALLED_BY[NAME])),
            pinned(load("drop_queue_triggers") + manifest.reverse_of(NAME)),
        ),
        migrations.AddField(
            "workerstatus", "reserve", models.IntegerField(db_default=0, verbose_name="reserved threads")
        ),
        migrations.AddField("survey", "gauges", models.JSONField(null=True)),
        migrations.AddField("survey", "backlog", models.JSONField(null=True)),
        # The reverse, too, has to take its locks in order.
        migrations.RunSQL(migrations.RunSQL.noop, load("lock_beside_workers")),
    ]
