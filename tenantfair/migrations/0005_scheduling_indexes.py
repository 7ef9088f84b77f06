"""Builds the indexes of priorities and groups without blocking enqueues. It can be run again if it is interrupted."""

from django.db import migrations, models
from django.db.models.lookups import Exact

from tenantfair.migrations._operations import DropLeftoverIndex, ForwardOnly, ReplaceIndexConcurrently

DROP_GROUP = "ALTER TABLE tenantfair_partition DROP CONSTRAINT IF EXISTS tenantfair_partition_group"


class Migration(ForwardOnly):
    atomic = False

    dependencies = [("tenantfair", "0004_scheduling_fields")]

    operations = [
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                condition=models.Q(
                    Exact(
                        models.Func(
                            "tenant_admitted_at", function="num_nulls", output_field=models.IntegerField()
                        ),
                        1,
                    ),
                    ("wake_at__isnull", False),
                ),
                fields=["scope_key", "queue_name", "priority", "wake_at", "id"],
                name="tenantfair_run_lane",
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="partition",
            index=models.Index(
                condition=models.Q(("group_key__isnull", False)),
                fields=["group_key", "member_turn", "scope_key"],
                name="tenantfair_partition_members",
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="partition",
            index=models.Index(
                condition=models.Q(("moved_to__isnull", False)),
                fields=["scope_key"],
                name="tenantfair_partition_moved",
            ),
        ),
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.AddConstraint(
                    model_name="partition",
                    constraint=models.UniqueConstraint(
                        fields=("scope_key", "group_key"), name="tenantfair_partition_group"
                    ),
                ),
            ],
            database_operations=[
                migrations.RunSQL(DROP_GROUP),
                DropLeftoverIndex("tenantfair_partition", "tenantfair_partition_group"),
                migrations.RunSQL(
                    [
                        "CREATE UNIQUE INDEX CONCURRENTLY tenantfair_partition_group ON tenantfair_partition (scope_key, group_key)",
                        "ALTER TABLE tenantfair_partition ADD CONSTRAINT tenantfair_partition_group UNIQUE USING INDEX tenantfair_partition_group",
                    ]
                ),
            ],
        ),
    ]
