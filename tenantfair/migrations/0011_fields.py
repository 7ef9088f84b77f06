"""Adds columns and tables. No row is rewritten."""

from django.db import migrations, models
from django.db.models.functions import Now

from tenantfair.migrations._operations import ForwardOnly
from tenantfair.run_ids import new_run_id
from tenantfair.sql import install, load

BATCH_STATE = models.Case(
    models.When(cancelled_at__isnull=False, then=models.Value("cancelled")),
    models.When(finished_at__isnull=True, then=models.Value("open")),
    models.When(stage_error__isnull=False, then=models.Value("failed")),
    models.When(
        models.Q(allow_failures=False) & (models.Q(failed__gt=0) | models.Q(cancelled__gt=0)),
        then=models.Value("failed"),
    ),
    default=models.Value("completed"),
    output_field=models.CharField(),
)


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0010_failure_indexes")]

    operations = [
        migrations.AlterModelOptions(
            name="run",
            options={
                "permissions": [
                    ("retry_run", "Can retry a run"),
                    ("cancel_run", "Can cancel a run"),
                    ("signal_run", "Can send a signal to a run"),
                    ("view_payload", "Can see arguments, state and results of runs"),
                ],
                "verbose_name": "run",
                "verbose_name_plural": "runs",
            },
        ),
        migrations.AlterModelOptions(
            name="auditentry",
            options={
                "default_permissions": ("view",),
                "verbose_name": "history entry",
                "verbose_name_plural": "history entries",
            },
        ),
        migrations.RunSQL(load("lock_beside_workers")),
        migrations.RunSQL(install("absorbed_table")),
        migrations.RunSQL(install("roster_table")),
        migrations.RunSQL(install("alarm_recheck")),
        migrations.RunSQL("DROP INDEX tenantfair_pending_xid;"),
        migrations.RunSQL(install("pending_totals")),
        migrations.AddField(
            "partition", "max_backlog", models.IntegerField(null=True, verbose_name="backlog quota")
        ),
        migrations.AddField("run", "tick", models.DateTimeField(null=True, verbose_name="tick")),
        migrations.AddField("run", "expires_at", models.DateTimeField(null=True, verbose_name="expires at")),
        migrations.AddField("run", "batch_id", models.UUIDField(null=True, verbose_name="batch")),
        migrations.AddField("run", "batch_stage", models.IntegerField(null=True, verbose_name="stage")),
        migrations.AddField(
            "run", "debounce_key", models.TextField(db_collation="C", null=True, verbose_name="debounce key")
        ),
        migrations.AddField("run", "paused_due_at", models.DateTimeField(null=True)),
        migrations.AddField("run", "past_failures", models.IntegerField(null=True)),
        migrations.AddField(
            "partition", "paused_until", models.DateTimeField(null=True, verbose_name="paused until")
        ),
        migrations.AddField(
            "policy",
            "paused_tasks",
            models.JSONField(
                db_default=models.Value([], models.JSONField()), default=list, verbose_name="paused tasks"
            ),
        ),
        migrations.AddField("policy", "settings_digest", models.TextField(editable=False, null=True)),
        migrations.AddField("policy", "settings_history", models.JSONField(editable=False, null=True)),
        migrations.AddField("policy", "leases_spared_up_to", models.DateTimeField(editable=False, null=True)),
        migrations.AddField("workerstatus", "settings_digest", models.TextField(editable=False, null=True)),
        migrations.AddField("workerstatus", "retention", models.JSONField(editable=False, null=True)),
        migrations.AddField("periodictick", "absent", models.JSONField(null=True)),
        migrations.AddField("periodictick", "progress", models.JSONField(null=True)),
        migrations.AddField("periodictick", "last_error", models.TextField(null=True)),
        migrations.AddField("periodictick", "last_runs", models.JSONField(null=True)),
        migrations.AddField("periodictask", "last_runs", models.JSONField(editable=False, null=True)),
        migrations.AddField("periodictask", "found_at", models.DateTimeField(editable=False, null=True)),
        migrations.AddField(
            model_name="partition",
            name="isolation",
            field=models.JSONField(null=True, verbose_name="isolation"),
        ),
        migrations.CreateModel(
            name="Batch",
            fields=[
                (
                    "batch_id",
                    models.UUIDField(
                        default=new_run_id, primary_key=True, serialize=False, verbose_name="batch id"
                    ),
                ),
                ("scope_key", models.TextField(db_collation="C", verbose_name="tenant")),
                ("unfinished", models.BigIntegerField(db_default=0, verbose_name="unfinished")),
                ("completed", models.BigIntegerField(db_default=0, verbose_name="completed")),
                ("failed", models.BigIntegerField(db_default=0, verbose_name="failed")),
                ("cancelled", models.BigIntegerField(db_default=0, verbose_name="cancelled")),
                ("stage", models.IntegerField(db_default=0, verbose_name="stage")),
                ("stages", models.JSONField(db_default=models.Value([], models.JSONField()), default=list)),
                ("on_failure", models.JSONField(null=True)),
                ("allow_failures", models.BooleanField(db_default=False, verbose_name="allows failures")),
                ("notifies", models.BooleanField(db_default=True)),
                ("stage_error", models.TextField(null=True)),
                ("enqueued_at", models.DateTimeField(db_default=Now(), verbose_name="enqueued at")),
                ("reported_at", models.DateTimeField(null=True)),
                ("cancelled_at", models.DateTimeField(null=True, verbose_name="cancelled at")),
                ("finished_at", models.DateTimeField(null=True, verbose_name="finished at")),
                ("moving_from", models.TextField(null=True)),
                ("moving_to", models.TextField(null=True, verbose_name="moving to")),
            ],
            options={
                "verbose_name": "batch",
                "verbose_name_plural": "run batches",
                "default_permissions": ("view",),
                "indexes": [
                    models.Index(name="tenantfair_batch_time", fields=["enqueued_at", "batch_id"]),
                    models.Index(
                        name="tenantfair_batch_tenant", fields=["scope_key", "enqueued_at", "batch_id"]
                    ),
                    models.Index(BATCH_STATE, "enqueued_at", "batch_id", name="tenantfair_batch_state"),
                    models.Index(
                        "scope_key",
                        BATCH_STATE,
                        "enqueued_at",
                        "batch_id",
                        name="tenantfair_batch_tenant_state",
                    ),
                    models.Index(
                        name="tenantfair_batch_ended",
                        fields=["finished_at", "batch_id"],
                        condition=models.Q(finished_at__isnull=False),
                    ),
                    models.Index(
                        name="tenantfair_batch_open",
                        fields=["scope_key"],
                        condition=models.Q(finished_at__isnull=True),
                    ),
                ],
            },
        ),
        migrations.RunSQL(install("batch_table")),
        migrations.CreateModel(
            name="Progress",
            fields=[
                ("claim_token", models.UUIDField(primary_key=True, serialize=False)),
                ("run_id", models.UUIDField()),
                ("done", models.BigIntegerField()),
                ("total", models.BigIntegerField(null=True)),
                ("message", models.TextField()),
                ("detail", models.TextField(null=True)),
            ],
            options={"default_permissions": ()},
        ),
        migrations.RunSQL(install("progress_table")),
        migrations.RunSQL(install("pending_batches")),
        migrations.RunSQL(install("grant_new_tables")),
        migrations.CreateModel(
            name="Task",
            fields=[],
            options={
                "verbose_name": "task",
                "verbose_name_plural": "tasks",
                "proxy": True,
                "default_permissions": ("view",),
            },
            bases=("tenantfair.policy",),
        ),
        migrations.CreateModel(
            name="Queue",
            fields=[],
            options={
                "verbose_name": "queue",
                "verbose_name_plural": "queues",
                "proxy": True,
                "default_permissions": ("view",),
            },
            bases=("tenantfair.policy",),
        ),
    ]
