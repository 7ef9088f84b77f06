"""Adds the tables of workers, statistics and history. No row of an existing table is touched."""

import uuid

import django.db.models.functions.datetime
from django.db import migrations, models

import tenantfair.run_ids
from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install, load


class Migration(ForwardOnly):
    dependencies = [
        ("tenantfair", "0008_periodic_tasks"),
    ]

    operations = [
        migrations.CreateModel(
            name="WorkerStatus",
            fields=[
                ("id", models.UUIDField(default=uuid.uuid4, primary_key=True, serialize=False)),
                ("worker_id", models.TextField(verbose_name="worker")),
                ("host", models.TextField(verbose_name="host")),
                ("pid", models.IntegerField(verbose_name="process id")),
                ("version", models.TextField(verbose_name="version")),
                ("queues", models.JSONField(null=True, verbose_name="queues")),
                ("threads", models.IntegerField(verbose_name="threads")),
                ("busy", models.IntegerField(default=0, verbose_name="busy threads")),
                ("run_ids", models.JSONField(default=list, verbose_name="runs")),
                ("is_listening", models.BooleanField(null=True, verbose_name="listening")),
                ("is_draining", models.BooleanField(default=False, verbose_name="draining")),
                ("drain_requested_at", models.DateTimeField(null=True, verbose_name="asked to drain at")),
                (
                    "started_at",
                    models.DateTimeField(
                        db_default=django.db.models.functions.datetime.Now(), verbose_name="started at"
                    ),
                ),
                (
                    "seen_at",
                    models.DateTimeField(
                        db_default=django.db.models.functions.datetime.Now(), verbose_name="last seen"
                    ),
                ),
            ],
            options={
                "verbose_name": "worker",
                "verbose_name_plural": "workers",
                "permissions": [("drain_worker", "Can ask a worker to drain")],
                "default_permissions": ("view",),
            },
        ),
        migrations.CreateModel(
            name="ActivityBucket",
            fields=[
                (
                    "pk",
                    models.CompositePrimaryKey(
                        "seconds", "start", blank=True, editable=False, primary_key=True, serialize=False
                    ),
                ),
                ("seconds", models.IntegerField()),
                ("start", models.DateTimeField()),
                ("starts", models.BigIntegerField(default=0)),
                ("completed", models.BigIntegerField(default=0)),
                ("failed", models.BigIntegerField(default=0)),
                ("retried", models.BigIntegerField(default=0)),
                ("total_wait", models.FloatField(default=0)),
                ("max_wait", models.FloatField(default=0)),
            ],
            options={"default_permissions": ()},
        ),
        migrations.CreateModel(
            name="FailureBucket",
            fields=[
                (
                    "pk",
                    models.CompositePrimaryKey(
                        "seconds",
                        "start",
                        "task_path",
                        "error_class",
                        blank=True,
                        editable=False,
                        primary_key=True,
                        serialize=False,
                    ),
                ),
                ("seconds", models.IntegerField()),
                ("start", models.DateTimeField()),
                ("task_path", models.TextField(db_collation="C")),
                ("error_class", models.TextField(db_collation="C")),
                ("count", models.BigIntegerField()),
                ("last_at", models.DateTimeField()),
            ],
            options={"default_permissions": ()},
        ),
        migrations.CreateModel(
            name="AuditEntry",
            fields=[
                (
                    "id",
                    models.UUIDField(
                        db_default=models.Func(
                            function="tenantfair_new_run_id", output_field=models.UUIDField()
                        ),
                        default=tenantfair.run_ids.new_run_id,
                        primary_key=True,
                        serialize=False,
                    ),
                ),
                (
                    "at",
                    models.DateTimeField(
                        db_default=django.db.models.functions.datetime.Now(), verbose_name="time"
                    ),
                ),
                ("actor", models.TextField(verbose_name="actor")),
                ("action", models.TextField(verbose_name="action")),
                ("scope_key", models.TextField(db_collation="C", null=True, verbose_name="tenant")),
                ("before", models.JSONField(default=dict, verbose_name="before")),
                ("after", models.JSONField(default=dict, verbose_name="after")),
            ],
            options={
                "verbose_name": "history entry",
                "verbose_name_plural": "history",
                "default_permissions": ("view",),
                "indexes": [
                    models.Index(fields=["at", "id"], name="tenantfair_audit_time"),
                    models.Index(fields=["scope_key", "at", "id"], name="tenantfair_audit_tenant"),
                ],
            },
        ),
        migrations.AlterModelOptions(
            name="partition",
            options={
                "verbose_name": "tenant",
                "verbose_name_plural": "tenants",
                "permissions": [
                    ("override_cap", "Can override the cap of a tenant"),
                    ("remove_tenant", "Can remove a tenant with all its runs"),
                ],
            },
        ),
        migrations.CreateModel(
            name="Dashboard",
            fields=[],
            options={
                "verbose_name": "dashboard",
                "verbose_name_plural": "dashboard",
                "proxy": True,
                "default_permissions": ("view",),
            },
            bases=("tenantfair.policy",),
        ),
        migrations.CreateModel(
            name="Lease",
            fields=[],
            options={
                "verbose_name": "lease",
                "verbose_name_plural": "leases",
                "permissions": [("reap_lease", "Can reap expired leases")],
                "proxy": True,
                "default_permissions": ("view",),
            },
            bases=("tenantfair.run",),
        ),
        migrations.CreateModel(
            name="Survey",
            fields=[
                ("id", models.SmallIntegerField(default=1, primary_key=True, serialize=False)),
                (
                    "next_step_at",
                    models.DateTimeField(db_default=django.db.models.functions.datetime.Now()),
                ),
                ("current", models.JSONField(default=dict)),
                ("finished", models.JSONField(default=dict)),
                ("finished_at", models.DateTimeField(null=True)),
            ],
            options={"default_permissions": ()},
        ),
        migrations.RunSQL(load("lock_domain") + install("grant_monitoring")),
    ]
