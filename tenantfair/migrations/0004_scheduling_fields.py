"""Adds the columns and tables of parking, groups and rates. No row is rewritten."""

from django.db import migrations, models

from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install, load


class Migration(ForwardOnly):
    dependencies = [
        ("tenantfair", "0003_fixtures"),
    ]

    operations = [
        migrations.RunSQL(load("lock_domain")),
        migrations.AddField(
            model_name="partition",
            name="bucket_empty_at",
            field=models.DateTimeField(null=True, verbose_name="token bucket empty at"),
        ),
        migrations.AddField(
            model_name="partition",
            name="burst",
            field=models.IntegerField(null=True, verbose_name="burst"),
        ),
        migrations.AddField(
            model_name="partition",
            name="group_key",
            field=models.TextField(db_collation="C", null=True, verbose_name="group"),
        ),
        migrations.AddField(
            model_name="partition",
            name="joined_turn",
            field=models.BigIntegerField(db_default=0, verbose_name="place on joining"),
        ),
        migrations.AddField(
            model_name="partition",
            name="lent_at",
            field=models.DateTimeField(null=True, verbose_name="last borrowed at"),
        ),
        migrations.AddField(
            model_name="partition",
            name="member_turn",
            field=models.BigIntegerField(db_default=0, verbose_name="place in its group"),
        ),
        migrations.AddField(
            model_name="partition",
            name="paused",
            field=models.BooleanField(db_default=False, verbose_name="paused"),
        ),
        migrations.AddField(
            model_name="partition",
            name="queue_turns",
            field=models.JSONField(null=True, verbose_name="places by set of queues"),
        ),
        migrations.AddField(
            model_name="partition",
            name="rate",
            field=models.TextField(null=True, verbose_name="rate"),
        ),
        migrations.AddField(
            model_name="partition",
            name="rate_micros",
            field=models.BigIntegerField(null=True, verbose_name="microseconds per token"),
        ),
        migrations.AddField(
            model_name="partition",
            name="weight",
            field=models.SmallIntegerField(db_default=1, verbose_name="weight"),
        ),
        migrations.AddField(
            model_name="policy",
            name="burst",
            field=models.IntegerField(null=True, verbose_name="default burst"),
        ),
        migrations.AddField(
            model_name="policy",
            name="paused",
            field=models.BooleanField(db_default=False, verbose_name="paused"),
        ),
        migrations.AddField(
            model_name="policy",
            name="paused_queues",
            field=models.JSONField(
                db_default=models.Value([], models.JSONField()), default=list, verbose_name="paused queues"
            ),
        ),
        migrations.AddField(
            model_name="policy",
            name="queue_caps",
            field=models.JSONField(
                db_default=models.Value({}, models.JSONField()), default=dict, verbose_name="queue caps"
            ),
        ),
        migrations.AddField(
            model_name="policy",
            name="rate",
            field=models.TextField(null=True, verbose_name="default rate"),
        ),
        migrations.AddField(
            model_name="policy",
            name="rate_micros",
            field=models.BigIntegerField(null=True, verbose_name="microseconds per token"),
        ),
        migrations.AddField(
            model_name="policy",
            name="scan_lap_end",
            field=models.BigIntegerField(null=True, verbose_name="last position of the lap"),
        ),
        migrations.AddField(
            model_name="policy",
            name="scan_turn_used",
            field=models.IntegerField(db_default=0, verbose_name="starts in the current turn"),
        ),
        migrations.AddField(
            model_name="policy",
            name="share",
            field=models.TextField(
                choices=[("starts", "starts"), ("slots", "slots")],
                db_default="starts",
                verbose_name="what is shared",
            ),
        ),
        migrations.AddField(
            model_name="policy",
            name="lease_recovery",
            field=models.TextField(
                choices=[("automatic", "automatic"), ("manual", "manual")],
                db_default="automatic",
                verbose_name="recovery of expired leases",
            ),
        ),
        migrations.AddField(
            model_name="policy",
            name="reaper_enabled",
            field=models.BooleanField(db_default=False, verbose_name="reaper enabled"),
        ),
        migrations.AddField(
            model_name="policy",
            name="reaper_dry_run_only",
            field=models.BooleanField(db_default=True, verbose_name="reaper limited to dry runs"),
        ),
        migrations.AddField(
            model_name="run",
            name="priority",
            field=models.SmallIntegerField(db_default=0, verbose_name="priority"),
        ),
        migrations.AddField(
            model_name="run",
            name="trace_context",
            field=models.TextField(null=True, verbose_name="trace context"),
        ),
        migrations.AddField(
            model_name="run",
            name="moving_to",
            field=models.TextField(null=True, verbose_name="moving to"),
        ),
        migrations.AddField(
            model_name="partition",
            name="moved_to",
            field=models.TextField(null=True, verbose_name="moved to"),
        ),
        migrations.AddField(
            model_name="partition",
            name="moving_from",
            field=models.TextField(null=True, verbose_name="moving from"),
        ),
        migrations.AddField(
            model_name="partition",
            name="own_pause",
            field=models.BooleanField(null=True, verbose_name="paused after the move"),
        ),
        migrations.AddField(
            model_name="partition",
            name="move_state",
            field=models.JSONField(null=True),
        ),
        migrations.RunSQL(install("parking_tables")),
    ]
