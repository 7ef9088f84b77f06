"""The schedules of periodic tasks, and their last ticks."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, ClassVar

from django.db import models, router, transaction
from django.db.models import Q
from django.db.models.functions import Now
from django.utils.translation import gettext_lazy as _

from tenantfair.conf import get_settings
from tenantfair.core import payloads
from tenantfair.exceptions import InvalidPayload
from tenantfair.models.fields import CronField, IntervalField


class PeriodicTick(models.Model):
    """The last tick of one entry of `TENANTFAIR["PERIODIC"]`. Only workers write it (decision 0038)."""

    name = models.TextField(primary_key=True)
    last_tick_at = models.DateTimeField(null=True)
    # When each schedule of the entry was first seen. A new schedule has not missed any earlier tick.
    schedules = models.JSONField(default=dict)
    # Those of `schedules` that a worker has run without. One that comes back starts anew.
    absent = models.JSONField(null=True)
    # How far a tick has come that some tenants have not had yet.
    progress = models.JSONField(null=True)
    last_error = models.TextField(null=True)  # noqa: DJ001 - NULL unless it has failed
    # The ids of its last ten runs, the newest first. No index of runs leads from a schedule to them.
    last_runs = models.JSONField(null=True)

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
    cron = CronField(_("cron expression"), blank=True)
    every = IntervalField(_("interval in seconds"), null=True, blank=True)
    timezone = models.TextField(_("time zone"), blank=True)
    missed = models.TextField(_("after an outage"), choices=Missed, default="once")
    args = models.JSONField(_("arguments"), default=list, blank=True)
    kwargs = models.JSONField(_("keyword arguments"), default=dict, blank=True)
    enabled = models.BooleanField(_("enabled"), default=True)

    # Written by workers. Ticks before `open_from` no longer fire. Workers next read the row at `check_at`.
    open_from = models.DateTimeField(db_default=Now(), editable=False)
    check_at = models.DateTimeField(db_default=Now(), editable=False)
    # The schedule of which `open_from` is a tick. `update()` and TIME_ZONE can change the row's own.
    last_schedule = models.TextField(null=True, editable=False)  # noqa: DJ001 - NULL until a worker reads it
    # When a worker saw that the row was due, and could not fire it at once. That tick was not missed.
    found_at = models.DateTimeField(null=True, editable=False)
    last_tick_at = models.DateTimeField(_("last tick"), null=True, editable=False)
    last_error = models.TextField(_("last error"), blank=True, default="", editable=False)
    # As in `PeriodicTick`.
    last_runs = models.JSONField(null=True, editable=False)

    # Set when the app is ready: a row is valid if it can be enqueued, and that code imports the models.
    validate_row: ClassVar[Callable[[Mapping[str, Any], str], None]]

    class Meta:
        verbose_name = _("periodic task")
        verbose_name_plural = _("periodic tasks")
        indexes: ClassVar = [
            models.Index(name="tenantfair_periodic_due", fields=["check_at"], condition=Q(enabled=True)),
            models.Index(
                name="tenantfair_periodic_turn", fields=["tenant", "check_at"], condition=Q(enabled=True)
            ),
            models.Index(
                name="tenantfair_periodic_error", fields=["id"], condition=Q(enabled=True) & ~Q(last_error="")
            ),
        ]
        constraints: ClassVar = [
            models.UniqueConstraint(name="tenantfair_periodic_name", fields=["tenant", "name"]),
        ]

    def __str__(self) -> str:
        return self.name

    def save(self, **options: Any) -> None:
        """Save the row without the fields that workers write, so that an old copy cannot repeat a tick.

        A row whose schedule changes, or that is enabled again, starts anew from now. Raises
        `InvalidPayload` for arguments that are too large or too deep for any run.
        """
        if options.get("update_fields") is not None:
            options["update_fields"] = list(options["update_fields"])
        for name, error in self._unbounded_arguments().items():
            if options.get("update_fields") is None or name in options["update_fields"]:
                raise error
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
            options["update_fields"] = names
        timing = {
            name: getattr(self, name) for name in ("cron", "every", "timezone", "enabled") if name in names
        }
        stored = PeriodicTask.objects.using(using).filter(pk=self.pk)
        with transaction.atomic(using=using):
            if timing:
                stored.exclude(**timing).update(open_from=Now(), check_at=Now(), last_schedule=None)
            if names:
                stored.exclude(last_error="").update(check_at=Now(), last_error="")
            super().save(**options)

    def clean_fields(self, exclude: Collection[str] | None = None) -> None:
        """Validate the fields, except arguments that Django cannot walk through. `clean()` refuses those."""
        super().clean_fields({*(exclude or ()), *self._unbounded_arguments()})

    def clean(self) -> None:
        """Raise `ValidationError` unless a worker can fire this row."""
        columns = {field.name: getattr(self, field.name) for field in self._meta.concrete_fields}
        type(self).validate_row(columns, self._state.db or get_settings().database)

    def _unbounded_arguments(self) -> dict[str, InvalidPayload]:
        errors = {}
        for name in ("args", "kwargs"):
            try:
                payloads.require_bounded(vars(self).get(name), what=name)
            except InvalidPayload as error:
                errors[name] = error
        return errors
