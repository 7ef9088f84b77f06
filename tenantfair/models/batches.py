"""The batch table."""

from __future__ import annotations

from typing import ClassVar, Final

from django.db import models
from django.db.models import Case, CharField, Q, Value, When
from django.db.models.functions import Now
from django.utils.translation import gettext_lazy as _

from tenantfair.run_ids import new_run_id

# How many batches one commit of a bulk action or a sweep may end. It inserts their next stages
# while it holds the tenant's count.
BATCHES_PER_COMMIT: Final = 10

# The first condition that holds gives the state.
BATCH_STATE: Final = Case(
    When(cancelled_at__isnull=False, then=Value("cancelled")),
    When(finished_at__isnull=True, then=Value("open")),
    When(stage_error__isnull=False, then=Value("failed")),
    When(Q(allow_failures=False) & (Q(failed__gt=0) | Q(cancelled__gt=0)), then=Value("failed")),
    default=Value("completed"),
    output_field=CharField(),
)


class Batch(models.Model):
    """Runs of one tenant that are counted together, and the runs that follow them."""

    batch_id = models.UUIDField(_("batch id"), primary_key=True, default=new_run_id)
    scope_key = models.TextField(_("tenant"), db_collation="C")

    # The members of all stages so far. Pruning a member does not lower them.
    unfinished = models.BigIntegerField(_("unfinished"), db_default=0)
    completed = models.BigIntegerField(_("completed"), db_default=0)
    failed = models.BigIntegerField(_("failed"), db_default=0)
    cancelled = models.BigIntegerField(_("cancelled"), db_default=0)

    # The first members are stage 0. `stages` lists the runs of stage 1 and later.
    stage = models.IntegerField(_("stage"), db_default=0)
    stages = models.JSONField(default=list, db_default=Value([], models.JSONField()))
    on_failure = models.JSONField(null=True)
    allow_failures = models.BooleanField(_("allows failures"), db_default=False)
    # The setting LISTEN at the enqueue: whether a new stage wakes the workers.
    notifies = models.BooleanField(db_default=True)
    # The SQLSTATE with which the project's constraints or triggers refused the next stage or `on_failure`.
    stage_error = models.TextField(null=True)  # noqa: DJ001 - NULL unless refused

    enqueued_at = models.DateTimeField(_("enqueued at"), db_default=Now())
    # When `on_failure` was inserted, which happens at most once.
    reported_at = models.DateTimeField(null=True)
    cancelled_at = models.DateTimeField(_("cancelled at"), null=True)
    finished_at = models.DateTimeField(_("finished at"), null=True)
    # While a move hands the batch over, both databases have a row with `moving_to`. The target's has both.
    moving_from = models.TextField(null=True)  # noqa: DJ001 - NULL takes no space
    moving_to = models.TextField(_("moving to"), null=True)  # noqa: DJ001 - NULL takes no space

    class Meta:
        verbose_name = _("batch")
        # The admin sorts by this name, and the dashboard must stay first.
        verbose_name_plural = _("run batches")
        default_permissions = ("view",)
        # No index uses `unfinished` or `completed`, so that a member's completion updates the row in place.
        indexes: ClassVar = [
            models.Index(name="tenantfair_batch_time", fields=["enqueued_at", "batch_id"]),
            models.Index(name="tenantfair_batch_tenant", fields=["scope_key", "enqueued_at", "batch_id"]),
            models.Index(BATCH_STATE, "enqueued_at", "batch_id", name="tenantfair_batch_state"),
            models.Index(
                "scope_key", BATCH_STATE, "enqueued_at", "batch_id", name="tenantfair_batch_tenant_state"
            ),
            models.Index(
                name="tenantfair_batch_ended",
                fields=["finished_at", "batch_id"],
                condition=Q(finished_at__isnull=False),
            ),
            models.Index(
                name="tenantfair_batch_open", fields=["scope_key"], condition=Q(finished_at__isnull=True)
            ),
        ]

    def __str__(self) -> str:
        return str(self.batch_id)
