"""Adds unique keys without blocking enqueues during the index build. It can be run again if it is interrupted."""

from django.db import migrations, models

from tenantfair.migrations._operations import DropLeftoverIndex, ForwardOnly


class Migration(ForwardOnly):
    atomic = False

    dependencies = [("tenantfair", "0006_small_claim")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.AddField(
                    model_name="run",
                    name="unique_key",
                    field=models.TextField(db_collation="C", null=True, verbose_name="unique key"),
                ),
                migrations.AddConstraint(
                    model_name="run",
                    constraint=models.UniqueConstraint(
                        condition=models.Q(("finished_at__isnull", True), ("unique_key__isnull", False)),
                        fields=("unique_key", "scope_key", "task_path"),
                        name="tenantfair_run_unique_key",
                    ),
                ),
            ],
            database_operations=[
                migrations.RunSQL(
                    'ALTER TABLE tenantfair_run ADD COLUMN IF NOT EXISTS unique_key text COLLATE "C"'
                ),
                DropLeftoverIndex("tenantfair_run", "tenantfair_run_unique_key"),
                migrations.RunSQL(
                    "CREATE UNIQUE INDEX CONCURRENTLY tenantfair_run_unique_key"
                    " ON tenantfair_run (unique_key, scope_key, task_path)"
                    " WHERE finished_at IS NULL AND unique_key IS NOT NULL"
                ),
            ],
        ),
    ]
