"""Adds indexes without blocking enqueues. It can be run again if it is interrupted."""

from django.db import models
from django.db.models.functions import Coalesce

from tenantfair.migrations._operations import ForwardOnly, ReplaceIndexConcurrently


class Migration(ForwardOnly):
    atomic = False

    dependencies = [("tenantfair", "0011_fields")]

    operations = [
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                models.F("status"),
                models.Func(
                    models.F("finished_at"),
                    template="(%(expressions)s AT TIME ZONE 'UTC')",
                    output_field=models.DateTimeField(),
                ),
                models.F("id"),
                name="tenantfair_run_prunable",
                condition=models.Q(batch_id__isnull=True, finished_at__isnull=False),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_batch",
                fields=["batch_id", "id"],
                condition=models.Q(batch_id__isnull=False),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_batch_prunable",
                fields=["batch_id", "status", "id"],
                condition=models.Q(batch_id__isnull=False)
                & (models.Q(finished_at__isnull=False) | models.Q(batch_stage=None)),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_batch_open",
                fields=["batch_id", "poisoned_at", "wake_at", "claimed_at"],
                condition=models.Q(batch_stage__isnull=False, finished_at__isnull=True),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_expiring",
                fields=["scope_key", "expires_at"],
                condition=models.Q(
                    expires_at__isnull=False, finished_at__isnull=True, started_at__isnull=True
                ),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_next_expiry",
                fields=["expires_at"],
                condition=models.Q(
                    models.lookups.Exact(
                        models.Func(
                            "started_at",
                            "finished_at",
                            "moving_to",
                            function="num_nonnulls",
                            output_field=models.IntegerField(),
                        ),
                        0,
                    ),
                    expires_at__isnull=False,
                ),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_debounced",
                fields=["debounce_key", "scope_key", "task_path"],
                condition=models.Q(debounce_key__isnull=False, finished_at__isnull=True),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                name="tenantfair_run_repeating",
                fields=["scope_key", "id"],
                condition=(
                    models.Q(failures__gt=Coalesce("past_failures", 0) + 3) | models.Q(claim_abandons__gt=0)
                )
                & models.Q(status="running", poisoned_at=None),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="partition",
            index=models.Index(
                name="tenantfair_partition_pause_end",
                fields=["paused_until"],
                condition=models.Q(paused_until__isnull=False),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="periodictask",
            index=models.Index(
                name="tenantfair_periodic_turn",
                fields=["tenant", "check_at"],
                condition=models.Q(enabled=True),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="periodictask",
            index=models.Index(
                name="tenantfair_periodic_error",
                fields=["id"],
                condition=models.Q(enabled=True) & ~models.Q(last_error=""),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="partition",
            index=models.Index(
                models.F("group_key"),
                models.Func(
                    "queue_turns", template="jsonb_path_query_first(%(expressions)s, '$.* ? (!(@ < $.*))')"
                ),
                name="tenantfair_partition_turns",
                condition=models.Q(queue_turns__isnull=False),
            ),
        ),
        ReplaceIndexConcurrently(
            model_name="partition",
            index=models.Index(
                name="tenantfair_partition_isolated",
                fields=["scope_key"],
                condition=models.Q(isolation__isnull=False),
            ),
        ),
    ]
