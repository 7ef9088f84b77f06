"""The tables, with every rule about a single row as a constraint in the database.

Rules that span rows (counts, ring positions, ownership) are triggers, installed by migration from `sql/`. So
are the functions that constraints and defaults call, and the rule about a scope key.
Read rows freely. `PeriodicTask` is an ordinary model; write the others only through `tenantfair.runs` and
`tenantfair.policy`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final

from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.db import models, router, transaction
from django.db.models import ExpressionWrapper, F, Func, Q, Value
from django.db.models.functions import Coalesce, Now
from django.db.models.lookups import Exact
from django.utils.translation import gettext_lazy as _

from tenantfair.conf import get_settings
from tenantfair.run_ids import new_run_id

__all__ = ["MAX_SCAN_BUDGET", "MIN_SCAN_BUDGET", "Partition", "PeriodicTask", "Policy", "Run", "Schedule"]

# Django's own error would ask for an app_label on our models.
if not apps.is_installed("tenantfair"):
    raise ImproperlyConfigured('Add "tenantfair" to INSTALLED_APPS, then run `manage.py migrate`.')

MIN_SCAN_BUDGET: Final = 32
MAX_SCAN_BUDGET: Final = 4096


def _check(function: str, *columns: str) -> Func:
    """Return a CHECK constraint that calls an installed SQL function with `columns` (decision 0014)."""
    return Func(*(F(column) for column in columns), function=function, output_field=models.BooleanField())


class DerivedState(models.Model):
    """A table that the database fills from the other tables. `loaddata` skips its rows.

    Loading the runs and partitions of a fixture rebuilds them. A dumped copy would contradict or double that.
    """

    class Meta:
        abstract = True

    def _save_table(self, raw: bool = False, *args: Any, **kwargs: Any) -> bool:
        # Deserializers bypass save() and save_base(), and a pre_save receiver cannot cancel a write.
        return raw or super()._save_table(raw, *args, **kwargs)  # type: ignore[misc]


class Policy(models.Model):
    """The domain's single row: mode, default cap, lease, budget and the durable cursor."""

    class Mode(models.TextChoices):
        LEGACY = "legacy", _("legacy")
        TENANT_FAIR = "tenant_fair", _("tenant fair")

    class Share(models.TextChoices):
        STARTS = "starts", _("starts")
        SLOTS = "slots", _("slots")

    id = models.SmallIntegerField(primary_key=True, default=1, db_default=1)
    admission_mode = models.CharField(
        _("admission mode"), max_length=16, choices=Mode, db_default=Mode.LEGACY
    )
    max_active = models.IntegerField(_("default cap"), null=True)
    configured_max_active = models.IntegerField(_("cap last asked for by settings"), null=True)
    lease_seconds = models.IntegerField(_("lease in seconds"), db_default=60)
    max_attempts = models.IntegerField(_("starts before poison"), db_default=5)
    scan_budget = models.IntegerField(_("inspections per claim"), db_default=MIN_SCAN_BUDGET)
    policy_version = models.BigIntegerField(_("version"), db_default=0)
    scan_ring_position = models.BigIntegerField(_("cursor"), db_default=0)
    scan_laps = models.BigIntegerField(_("laps"), db_default=0)
    scan_lap_end = models.BigIntegerField(_("last position of the lap"), null=True)
    scan_turn_used = models.IntegerField(_("starts in the current turn"), db_default=0)
    # Unused. Processes of 0.1.0 still read it during an upgrade.
    scan_fruitless = models.SmallIntegerField(_("fruitless inspections of the last claim"), db_default=0)
    share = models.TextField(_("what is shared"), choices=Share, db_default=Share.STARTS)
    rate = models.TextField(_("default rate"), null=True)  # noqa: DJ001 - null is no rate
    rate_micros = models.BigIntegerField(_("microseconds per token"), null=True)
    burst = models.IntegerField(_("default burst"), null=True)
    queue_caps = models.JSONField(_("queue caps"), default=dict, db_default=Value({}, models.JSONField()))
    paused = models.BooleanField(_("paused"), db_default=False)
    paused_queues = models.JSONField(
        _("paused queues"), default=list, db_default=Value([], models.JSONField())
    )
    initialized_at = models.DateTimeField(_("initialised at"), null=True)
    updated_at = models.DateTimeField(_("updated at"), db_default=Now())

    class Meta:
        verbose_name = _("policy")
        verbose_name_plural = _("policy")
        constraints: ClassVar = [
            models.CheckConstraint(
                name="tenantfair_policy_shape",
                condition=_check(
                    "tenantfair_policy_shape",
                    "id",
                    "admission_mode",
                    "max_active",
                    "configured_max_active",
                    "lease_seconds",
                    "max_attempts",
                    "scan_budget",
                    "policy_version",
                    "scan_ring_position",
                    "scan_laps",
                    "scan_fruitless",
                    "initialized_at",
                ),
            ),
        ]

    def __str__(self) -> str:
        return "policy"


class Partition(models.Model):
    """One scope's limits and the state that claims keep for it. `''` is the tenantless scope."""

    scope_key = models.TextField(_("scope"), primary_key=True, db_collation="C")
    max_active = models.IntegerField(_("cap override"), null=True, blank=True)
    partition_version = models.BigIntegerField(_("version"), db_default=0)
    admission_epoch = models.BigIntegerField(_("grants so far"), db_default=0)
    weight = models.SmallIntegerField(_("weight"), db_default=1)
    rate = models.TextField(_("rate"), null=True)  # noqa: DJ001 - null inherits the default
    rate_micros = models.BigIntegerField(_("microseconds per token"), null=True)
    burst = models.IntegerField(_("burst"), null=True)
    paused = models.BooleanField(_("paused"), db_default=False)
    # The parent's scope key; a parent has its own, and a tenant outside any group has none.
    group_key = models.TextField(_("group"), null=True, db_collation="C")  # noqa: DJ001
    # Written by claims: the token bucket and the last loan.
    bucket_empty_at = models.DateTimeField(_("token bucket empty at"), null=True)
    lent_at = models.DateTimeField(_("last borrowed at"), null=True)
    # A group serves the member with the lowest turn. Claims for all queues use member_turn. Claims for a set
    # of queues use its entry in queue_turns, or joined_turn until they have served the member.
    member_turn = models.BigIntegerField(_("place in its group"), db_default=0)
    queue_turns = models.JSONField(_("places by set of queues"), null=True)
    joined_turn = models.BigIntegerField(_("place on joining"), db_default=0)
    created_at = models.DateTimeField(_("created at"), db_default=Now())
    updated_at = models.DateTimeField(_("updated at"), db_default=Now())

    class Meta:
        verbose_name = _("partition")
        verbose_name_plural = _("partitions")
        permissions: ClassVar = [("override_cap", _("Can override the cap of a partition"))]
        indexes: ClassVar = [
            models.Index(
                name="tenantfair_partition_override",
                fields=["scope_key"],
                condition=Q(max_active__isnull=False),
            ),
            models.Index(
                name="tenantfair_partition_members",
                fields=["group_key", "member_turn", "scope_key"],
                condition=Q(group_key__isnull=False),
            ),
        ]
        constraints: ClassVar = [
            # A null passes: no override.
            models.CheckConstraint(name="tenantfair_partition_cap", condition=Q(max_active__gte=1)),
            models.CheckConstraint(
                name="tenantfair_partition_counters",
                condition=Q(partition_version__gte=0, admission_epoch__gte=0),
            ),
            # The target of the foreign key that keeps groups one level deep (migration 0006).
            models.UniqueConstraint(name="tenantfair_partition_group", fields=["scope_key", "group_key"]),
        ]

    def __str__(self) -> str:
        return self.scope_key


class Schedule(DerivedState):
    """One scope's ring position and its exact count of committed unfinished runs.

    A trigger on `Partition` inserts the rows, and only `tenantfair_fold()` updates them (decision 0002).
    Migration 0002 creates the foreign key, because the database itself must cascade it.
    """

    partition = models.OneToOneField(
        Partition, models.DO_NOTHING, primary_key=True, db_column="scope_key", db_constraint=False
    )
    ring_position = models.BigIntegerField(_("ring position"), unique=True)
    unfinished_count = models.BigIntegerField(_("unfinished runs"), db_default=0)
    # The ring index is partial on this column and not on the count, so that counting stays a HOT update.
    in_ring = models.GeneratedField(
        expression=ExpressionWrapper(Q(unfinished_count__gt=0), output_field=models.BooleanField()),
        output_field=models.BooleanField(),
        db_persist=True,
    )

    class Meta:
        verbose_name = _("ring position")
        verbose_name_plural = _("ring positions")
        constraints: ClassVar = [
            models.CheckConstraint(name="tenantfair_schedule_position", condition=Q(ring_position__gt=0)),
            models.CheckConstraint(name="tenantfair_schedule_count", condition=Q(unfinished_count__gte=0)),
        ]
        indexes: ClassVar = [
            models.Index(
                name="tenantfair_schedule_ring",
                fields=["ring_position"],
                include=["partition"],
                condition=Q(in_ring=True),
            ),
        ]

    def __str__(self) -> str:
        return f"{self.ring_position}"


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

    status = models.TextField(_("status"), choices=Status, db_default=Status.RUNNING)
    # NULL and '' differ on purpose: NULL is the tenantless scope, '' is refused.
    tenant_id = models.TextField(_("tenant"), null=True, db_collation="C")  # noqa: DJ001
    scope_key = models.GeneratedField(
        expression=Coalesce("tenant_id", Value("")),
        output_field=models.TextField(_("scope"), db_collation="C"),
        db_persist=True,
    )
    task_path = models.TextField(_("task"))
    queue_name = models.TextField(_("queue"), db_default="default")
    backend = models.TextField(_("backend alias"), db_default="default")
    claimed_by = models.TextField(_("claimed by"), null=True)  # noqa: DJ001 - no claim, no name
    poison_reason = models.TextField(_("poison reason"), null=True)  # noqa: DJ001 - no poison, no reason
    unique_key = models.TextField(_("unique key"), null=True, db_collation="C")  # noqa: DJ001 - not indexed if NULL

    args = models.JSONField(_("arguments"), default=list, db_default=Value([], models.JSONField()))
    kwargs = models.JSONField(_("keyword arguments"), default=dict, db_default=Value({}, models.JSONField()))
    state = models.JSONField(_("saved state"), null=True)
    result = models.JSONField(_("result"), null=True)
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
            ("view_payload", _("Can see arguments, state and results of runs")),
        ]
        constraints: ClassVar = [
            models.CheckConstraint(
                name="tenantfair_run_shape",
                condition=_check(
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
        ]

    def __str__(self) -> str:
        return str(self.run_id)


class PeriodicTick(models.Model):
    """The last tick of one entry of `TENANTFAIR["PERIODIC"]`. Only workers write it (decision 0038)."""

    name = models.TextField(primary_key=True)
    last_tick_at = models.DateTimeField(null=True)
    # When each schedule of the entry was first seen. A new schedule has not missed any earlier tick.
    schedules = models.JSONField(default=dict)

    class Meta:
        default_permissions = ()

    def __str__(self) -> str:
        return self.name


class PeriodicTask(models.Model):
    """A task that workers enqueue for one tenant at each tick of a schedule."""

    class Missed(models.TextChoices):
        ONCE = "once", _("Run once")
        SKIP = "skip", _("Skip")

    id = models.BigAutoField(primary_key=True)
    tenant = models.TextField(_("tenant"), blank=True, db_collation="C")
    name = models.CharField(_("name"), max_length=200)
    task = models.TextField(_("task"))
    cron = models.TextField(_("cron expression"), blank=True)
    every = models.PositiveIntegerField(_("interval in seconds"), null=True, blank=True)
    timezone = models.TextField(_("time zone"), blank=True)
    missed = models.TextField(_("after an outage"), choices=Missed, default="once")
    args = models.JSONField(_("arguments"), default=list, blank=True)
    kwargs = models.JSONField(_("keyword arguments"), default=dict, blank=True)
    enabled = models.BooleanField(_("enabled"), default=True)

    # Written by workers. No tick before `open_from` fires any more, and no worker looks before `check_at`.
    open_from = models.DateTimeField(db_default=Now(), editable=False)
    check_at = models.DateTimeField(db_default=Now(), editable=False)
    last_tick_at = models.DateTimeField(_("last tick"), null=True, editable=False)
    last_error = models.TextField(_("last error"), blank=True, default="", editable=False)

    # Set when the app is ready: a row is valid if it can be enqueued, and that code imports the models.
    validate_row: ClassVar[Callable[[Mapping[str, Any], str], None]]

    class Meta:
        verbose_name = _("periodic task")
        verbose_name_plural = _("periodic tasks")
        indexes: ClassVar = [
            models.Index(name="tenantfair_periodic_due", fields=["check_at"], condition=Q(enabled=True)),
        ]
        constraints: ClassVar = [
            models.UniqueConstraint(name="tenantfair_periodic_name", fields=["tenant", "name"]),
        ]

    def __str__(self) -> str:
        return self.name

    def save(self, **options: Any) -> None:
        """Save the row without the fields that workers write, so that an old copy cannot repeat a tick.

        A row whose schedule changes, or that is enabled again, starts anew from now.
        """
        fields = self._meta.concrete_fields
        is_new = getattr(self, "pk", None) is None
        if is_new and not self._state.adding:  # a copy starts with no ticks
            for field in fields:
                if not field.editable:
                    setattr(self, field.attname, field.get_default())
        using = options["using"] = options.get("using") or router.db_for_write(type(self), instance=self)
        if self._state.adding or is_new or options.get("force_insert") or using != self._state.db:
            super().save(**options)
            return
        if (names := options.get("update_fields")) is None:
            names = [field.name for field in fields if field.editable and not field.primary_key]
        names = options["update_fields"] = list(names)
        timing = {
            name: getattr(self, name) for name in ("cron", "every", "timezone", "enabled") if name in names
        }
        stored = PeriodicTask.objects.using(using).filter(pk=self.pk)
        with transaction.atomic(using=using):
            if timing:
                stored.exclude(**timing).update(open_from=Now(), check_at=Now())
            if names:
                stored.exclude(last_error="").update(check_at=Now(), last_error="")
            super().save(**options)

    def clean(self) -> None:
        """Raise `ValidationError` unless a worker can fire this row."""
        columns = {field.name: getattr(self, field.name) for field in self._meta.concrete_fields}
        type(self).validate_row(columns, self._state.db or get_settings().database)
