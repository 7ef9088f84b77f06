"""Adds the tables of periodic tasks. No existing table is touched."""

import django.db.models.functions.datetime
from django.db import migrations, models

from tenantfair.migrations._operations import ForwardOnly


class Migration(ForwardOnly):
    dependencies = [
        ("tenantfair", "0007_unique_keys"),
    ]

    operations = [
        migrations.CreateModel(
            name="PeriodicTick",
            fields=[
                ("name", models.TextField(primary_key=True, serialize=False)),
                ("last_tick_at", models.DateTimeField(null=True)),
                ("schedules", models.JSONField(default=dict)),
            ],
            options={
                "default_permissions": (),
            },
        ),
        migrations.CreateModel(
            name="PeriodicTask",
            fields=[
                ("id", models.BigAutoField(primary_key=True, serialize=False)),
                ("tenant", models.TextField(blank=True, db_collation="C", verbose_name="tenant")),
                ("name", models.CharField(max_length=200, verbose_name="name")),
                ("task", models.TextField(verbose_name="task")),
                ("cron", models.TextField(blank=True, verbose_name="cron expression")),
                (
                    "every",
                    models.PositiveIntegerField(blank=True, null=True, verbose_name="interval in seconds"),
                ),
                ("timezone", models.TextField(blank=True, verbose_name="time zone")),
                (
                    "missed",
                    models.TextField(
                        choices=[("once", "Run once"), ("skip", "Skip")],
                        default="once",
                        verbose_name="after an outage",
                    ),
                ),
                ("args", models.JSONField(blank=True, default=list, verbose_name="arguments")),
                ("kwargs", models.JSONField(blank=True, default=dict, verbose_name="keyword arguments")),
                ("enabled", models.BooleanField(default=True, verbose_name="enabled")),
                (
                    "open_from",
                    models.DateTimeField(
                        db_default=django.db.models.functions.datetime.Now(), editable=False
                    ),
                ),
                (
                    "check_at",
                    models.DateTimeField(
                        db_default=django.db.models.functions.datetime.Now(), editable=False
                    ),
                ),
                ("last_tick_at", models.DateTimeField(editable=False, null=True, verbose_name="last tick")),
                (
                    "last_error",
                    models.TextField(blank=True, default="", editable=False, verbose_name="last error"),
                ),
            ],
            options={
                "verbose_name": "periodic task",
                "verbose_name_plural": "periodic tasks",
                "indexes": [
                    models.Index(
                        condition=models.Q(("enabled", True)),
                        fields=["check_at"],
                        name="tenantfair_periodic_due",
                    )
                ],
                "constraints": [
                    models.UniqueConstraint(fields=("tenant", "name"), name="tenantfair_periodic_name")
                ],
            },
        ),
    ]
