"""The run table, and the rule for an expired lease."""

from __future__ import annotations

from typing import ClassVar, Final

from django.db import models
from django.db.models import F, Func, Q, Value
from django.db.models.functions import Coalesce, Left, Now
from django.db.models.lookups import Exact
from django.utils.translation import gettext_lazy as _

from tenantfair.models.base import GeneratedField, check_function
from tenantfair.run_ids import new_run_id

# The rows and keys of the indexes of failures. A query must spell them in the same way.
HAS_FAILED: Final = Q(status="failed") | Q(poisoned_at__isnull=False)
FAILED_AT: Final = Coalesce("finished_at", "poisoned_at")
# A task path has no maximum length, but an index entry has.
TASK_PREFIX_LENGTH: Final = 255
TASK_PREFIX: Final = Left("task_path", TASK_PREFIX_LENGTH)
PAST_FAILURES: Final = Coalesce("past_failures", 0)
# The rows of the index of runs in a loop: a worker gave them back, or they have failed more often in a row
# than the default retry limit allows. A healthy database has none, so no write adds an entry.
IS_REPEATING: Final = (Q(failures__gt=PAST_FAILURES + 3) | Q(claim_abandons__gt=0)) & Q(
    status="running", poisoned_at=None
)


def in_utc(moment: F | Value) -> Func:
    """Return a time in UTC. Without USE_TZ, a local time is ambiguous while the clocks are put back."""
    return Func(moment, template="(%(expressions)s AT TIME ZONE 'UTC')", output_field=models.DateTimeField())


# The key of the index for pruning. An expression keeps its queries off the index of all finished runs.
FINISHED_IN_UTC: Final = in_utc(F("finished_at"))


class Run(models.Model):
    """One durable piece of background work."""

    class Status(models.TextChoices):
        RUNNING = "running", _("running")
        WAITING = "waiting", _("waiting")
        COMPLETED = "completed", _("completed")
        FAILED = "failed", _("failed")
        CANCELLED = "cancelled", _("cancelled")

    id = models.BigAutoField(primary_key=True)
    run_id = models.UUIDField(
        _("run id"),
        unique=True,
        default=new_run_id,
        db_default=Func(function="tenantfair_new_run_id", output_field=models.UUIDField()),
    )

    # Fixed-width, non-null columns come first, because they are the cheapest to read (decision 0005).
    claim_attempts = models.IntegerField(_("starts since the last outcome"), db_default=0)
    claim_abandons = models.IntegerField(_("abandons"), db_default=0)
    checkpoint_seq = models.BigIntegerField(_("checkpoints"), db_default=0)
    failures = models.IntegerField(_("failed attempts"), db_default=0)
    retry_limit = models.SmallIntegerField(_("retry limit"), db_default=3)
    priority = models.SmallIntegerField(_("priority"), db_default=0)
    enqueued_at = models.DateTimeField(_("enqueued at"), db_default=Now())
    updated_at = models.DateTimeField(_("updated at"), db_default=Now())

    wake_at = models.DateTimeField(_("due at"), null=True)
    claimed_at = models.DateTimeField(_("claimed at"), null=True)
    tenant_admitted_at = models.DateTimeField(_("admitted at"), null=True)
    claim_token = models.UUIDField(null=True)
    started_at = models.DateTimeField(_("first started at"), null=True)
    last_attempted_at = models.DateTimeField(_("last started at"), null=True)
    poisoned_at = models.DateTimeField(_("poisoned at"), null=True)
    finished_at = models.DateTimeField(_("finished at"), null=True)
    tick = models.DateTimeField(_("tick"), null=True)
    expires_at = models.DateTimeField(_("expires at"), null=True)
    # The due time of a run that the pause of its task has set aside (decision 0052).
    paused_due_at = models.DateTimeField(null=True)
    # An unfinished run that has a serial key and does not hold it is `waiting` (decision 0053).
    key_held_since = models.DateTimeField(_("got its key at"), null=True)
    # The end of its last wait. A signal wakes the run while this is also its due time.
    wait_until = models.DateTimeField(null=True)
    # The failures that it had when it last yielded, snoozed or waited. Any more have come in a row.
    past_failures = models.IntegerField(null=True)
    # The time limit of its call, in seconds. Without one, the task's applies.
    timeout = models.FloatField(_("time limit"), null=True)
    # There is no foreign key, which would lock the batch's row. A run with a stage is a counted member.
    # The batch's `on_failure` run has none.
    batch_id = models.UUIDField(_("batch"), null=True)
    batch_stage = models.IntegerField(_("stage"), null=True)

    status = models.TextField(_("status"), choices=Status, db_default=Status.RUNNING)
    # NULL and '' differ on purpose: NULL is the tenantless scope, '' is refused.
    tenant_id = models.TextField(_("tenant"), null=True, db_collation="C")  # noqa: DJ001
    scope_key = GeneratedField(
        expression=Coalesce("tenant_id", Value("")),
        output_field=models.TextField(_("scope"), db_collation="C"),
        db_persist=True,
    )
    task_path = models.TextField(_("task"))
    queue_name = models.TextField(_("queue"), db_default="default")
    backend = models.TextField(_("backend alias"), db_default="default")
    claimed_by = models.TextField(_("claimed by"), null=True)  # noqa: DJ001 - NULL while unclaimed
    poison_reason = models.TextField(_("poison reason"), null=True)  # noqa: DJ001 - NULL unless poisoned
    unique_key = models.TextField(_("unique key"), null=True, db_collation="C")  # noqa: DJ001 - not indexed if NULL
    debounce_key = models.TextField(_("debounce key"), null=True, db_collation="C")  # noqa: DJ001 - as above
    serial_key = models.TextField(_("serial key"), null=True, db_collation="C")  # noqa: DJ001 - as above
    # The W3C trace context of the enqueue; see `tenantfair.telemetry.otel`.
    trace_context = models.TextField(_("trace context"), null=True)  # noqa: DJ001 - NULL takes no space
    # Set while a move hands the run over. The target may have it already, so this copy must not change.
    moving_to = models.TextField(_("moving to"), null=True)  # noqa: DJ001 - NULL takes no space

    args = models.JSONField(_("arguments"), default=list, db_default=Value([], models.JSONField()))
    kwargs = models.JSONField(_("keyword arguments"), default=dict, db_default=Value({}, models.JSONField()))
    metadata = models.JSONField(_("metadata"), null=True)
    state = models.JSONField(_("saved state"), null=True)
    result = models.JSONField(_("result"), null=True)
    # The task's progress at its last checkpoint or outcome.
    last_progress = models.JSONField(null=True)
    # The task and the options of the run that follows each end, and the id of the last such run.
    on_end = models.JSONField(null=True)
    # In that run, the end which it follows (decision 0054).
    followed_end = models.JSONField(null=True)
    pending_signals = models.JSONField(
        _("pending signals"), default=list, db_default=Value([], models.JSONField())
    )
    errors = models.JSONField(_("errors"), default=list, db_default=Value([], models.JSONField()))
    worker_ids = models.JSONField(_("workers"), default=list, db_default=Value([], models.JSONField()))

    class Meta:
        verbose_name = _("run")
        verbose_name_plural = _("runs")
        permissions: ClassVar = [
            ("retry_run", _("Can retry a run")),
            ("cancel_run", _("Can cancel a run")),
            ("signal_run", _("Can send a signal to a run")),
            ("view_payload", _("Can see arguments, state and results of runs")),
        ]
        constraints: ClassVar = [
            models.CheckConstraint(
                name="tenantfair_run_shape",
                condition=check_function(
                    "tenantfair_run_shape",
                    "tenant_id",
                    "status",
                    "wake_at",
                    "claim_token",
                    "claimed_at",
                    "tenant_admitted_at",
                    "poisoned_at",
                    "poison_reason",
                    "finished_at",
                    "claim_attempts",
                    "claim_abandons",
                    "failures",
                    "checkpoint_seq",
                    "retry_limit",
                ),
            ),
            models.UniqueConstraint(
                name="tenantfair_run_unique_key",
                fields=["unique_key", "scope_key", "task_path"],
                condition=Q(finished_at__isnull=True, unique_key__isnull=False),
            ),
        ]
        # A claim adds an entry to every index whose condition the claimed row meets, so all of these are
        # partial (decision 0005).
        indexes: ClassVar = [
            models.Index(
                name="tenantfair_run_queued",
                fields=["scope_key", "wake_at", "id"],
                include=["claim_attempts"],
                condition=Q(wake_at__isnull=False, tenant_admitted_at__isnull=True),
            ),
            # The same rows in the order of the claim; sql/claim/tenantfair_queue_head explains the condition.
            models.Index(
                name="tenantfair_run_lane",
                fields=["scope_key", "queue_name", "priority", "wake_at", "id"],
                condition=Q(
                    Exact(
                        Func("tenant_admitted_at", function="num_nulls", output_field=models.IntegerField()),
                        1,
                    ),
                    wake_at__isnull=False,
                ),
            ),
            models.Index(
                name="tenantfair_run_ready",
                fields=["scope_key", "wake_at", "id"],
                condition=Q(wake_at__isnull=False, tenant_admitted_at__isnull=False),
            ),
            models.Index(
                name="tenantfair_run_claimed",
                fields=["scope_key", "claimed_at", "id"],
                include=["tenant_admitted_at"],
                condition=Q(claim_token__isnull=False),
            ),
            # Names the status too, so that a claim's query for one scope cannot be planned over it.
            models.Index(
                name="tenantfair_run_due",
                fields=["wake_at", "id"],
                condition=Q(wake_at__isnull=False, status="running"),
            ),
            models.Index(
                name="tenantfair_run_waiting", fields=["scope_key", "id"], condition=Q(status="waiting")
            ),
            models.Index(
                name="tenantfair_run_poisoned",
                fields=["scope_key", "id"],
                condition=Q(poisoned_at__isnull=False),
            ),
            models.Index(
                name="tenantfair_run_finished",
                fields=["finished_at", "id"],
                condition=Q(finished_at__isnull=False),
            ),
            models.Index(
                F("status"),
                FINISHED_IN_UTC,
                F("id"),
                name="tenantfair_run_prunable",
                condition=Q(finished_at__isnull=False, batch_id__isnull=True),
            ),
            models.Index(
                name="tenantfair_run_history",
                fields=["scope_key", "id"],
                condition=Q(finished_at__isnull=False),
            ),
            models.Index(name="tenantfair_run_failed", fields=["id"], condition=Q(status="failed")),
            models.Index(name="tenantfair_run_cancelled", fields=["id"], condition=Q(status="cancelled")),
            models.Index(
                name="tenantfair_run_unsuccessful",
                fields=["scope_key", "status", "id"],
                condition=Q(status__in=["failed", "cancelled"]),
            ),
            models.Index(FAILED_AT, F("id"), name="tenantfair_run_failures", condition=HAS_FAILED),
            models.Index(
                TASK_PREFIX, FAILED_AT, F("id"), name="tenantfair_run_task_failures", condition=HAS_FAILED
            ),
            # With the one above, it gives the last runs of a task, however rare that is. Its condition is
            # spelled so that no other query for completed runs can be planned over it.
            models.Index(
                TASK_PREFIX,
                F("finished_at"),
                name="tenantfair_run_task_completed",
                condition=Q(
                    Exact(Func("finished_at", function="num_nulls", output_field=models.IntegerField()), 0),
                    status="completed",
                ),
            ),
            models.Index(
                F("scope_key"), FAILED_AT, F("id"), name="tenantfair_run_scope_failures", condition=HAS_FAILED
            ),
            models.Index(
                name="tenantfair_run_batch", fields=["batch_id", "id"], condition=Q(batch_id__isnull=False)
            ),
            # Pruning finds the finished runs of one status in it, and an unfinished `on_failure` run.
            models.Index(
                name="tenantfair_run_batch_prunable",
                fields=["batch_id", "status", "id"],
                condition=Q(batch_id__isnull=False) & (Q(finished_at__isnull=False) | Q(batch_stage=None)),
            ),
            # Its first entry for a batch is the member that `explain()` names.
            models.Index(
                name="tenantfair_run_batch_open",
                fields=["batch_id", "poisoned_at", "wake_at", "claimed_at"],
                condition=Q(batch_stage__isnull=False, finished_at__isnull=True),
            ),
            models.Index(
                name="tenantfair_run_expiring",
                fields=["scope_key", "expires_at"],
                condition=Q(expires_at__isnull=False, finished_at__isnull=True, started_at__isnull=True),
            ),
            # Its condition is spelled differently, so that no query for one tenant can be planned over it.
            models.Index(
                name="tenantfair_run_next_expiry",
                fields=["expires_at"],
                condition=Q(
                    Exact(
                        Func(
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
            models.Index(
                name="tenantfair_run_debounced",
                fields=["debounce_key", "scope_key", "task_path"],
                condition=Q(debounce_key__isnull=False, finished_at__isnull=True),
            ),
            models.Index(name="tenantfair_run_repeating", fields=["scope_key", "id"], condition=IS_REPEATING),
            # Its first entry for a key is the holder, or else the next run.
            models.Index(
                name="tenantfair_run_serial",
                fields=["scope_key", "serial_key", "key_held_since", "enqueued_at", "id"],
                condition=Q(serial_key__isnull=False, finished_at__isnull=True),
            ),
        ]

    def __str__(self) -> str:
        return str(self.run_id)

    @property
    def awaits_key(self) -> bool:
        """Whether it waits behind another run with its serial key."""
        return (
            self.status == self.Status.WAITING and self.serial_key is not None and self.key_held_since is None
        )

    @property
    def awaits_signal(self) -> bool:
        """Whether its task has begun a wait, with or without an end, and no signal has come."""
        if self.status == self.Status.WAITING:
            return not self.awaits_key
        return self.wake_at is not None and self.wake_at == self.wait_until


def expired_before() -> Func:
    """Return the time one lease ago, by the database's clock. A lease last renewed before it has expired."""
    return Func(template="(SELECT tenantfair_expired_before())", output_field=models.DateTimeField())


def lease_has_expired() -> Q:
    """Return the filter for runs with an expired lease, whether or not claims may take them over."""
    return Q(claim_token__isnull=False, claimed_at__lt=expired_before())


class Lease(Run):
    """Gives the page of expired leases an entry in the admin and its own permissions. It has no table."""

    class Meta:
        proxy = True
        verbose_name = _("lease")
        verbose_name_plural = _("leases")
        default_permissions = ("view",)
        permissions: ClassVar = [("reap_lease", _("Can reap expired leases"))]
