"""What workers report for operators: their state, their activity and the survey. No claim reads it."""

from __future__ import annotations

from datetime import timedelta
from typing import ClassVar, Final, Self
from uuid import uuid4

from django.db import models
from django.db.models import Q
from django.db.models.functions import Now
from django.utils.translation import gettext_lazy as _

from tenantfair.models.base import DerivedState
from tenantfair.models.policy import Policy

# How often a worker writes its row, and how long after that it still counts as alive.
REPORT_INTERVAL: Final = timedelta(seconds=5)
SILENCE_LIMIT: Final = timedelta(seconds=30)
# How long the row of a dead worker stays.
DEAD_KEPT: Final = timedelta(hours=1)


class WorkerStatusQuerySet(models.QuerySet["WorkerStatus"]):
    """Selects workers by what they last reported."""

    def live(self) -> Self:
        """Return the workers that have reported lately, by the database's clock."""
        return self.filter(seen_at__gt=Now() - SILENCE_LIMIT)

    def claiming(self, queue: str | None = None) -> Self:
        """Return the live workers that are not draining; with `queue`, those that serve it."""
        workers = self.live().filter(is_draining=False)
        return (
            workers if queue is None else workers.filter(Q(queues__isnull=True) | Q(queues__contains=[queue]))
        )


class WorkerStatus(DerivedState):
    """One worker process, as it last described itself. A worker that stops cleanly deletes its row."""

    # New for each start, because workers may share a `worker_id` or take it over from an earlier process.
    id = models.UUIDField(primary_key=True, default=uuid4)
    worker_id = models.TextField(_("worker"))
    host = models.TextField(_("host"))
    pid = models.IntegerField(_("process id"))
    version = models.TextField(_("version"))
    # Null means all queues.
    queues = models.JSONField(_("queues"), null=True)
    threads = models.IntegerField(_("threads"))
    busy = models.IntegerField(_("busy threads"), default=0)
    # How many threads it does not lend.
    reserve = models.IntegerField(_("reserved threads"), db_default=0)
    # The ids of the runs that it executes, as text.
    run_ids = models.JSONField(_("runs"), default=list)
    # By run id, the alias of another database whose full server the run waits for.
    awaited = models.JSONField(null=True, editable=False)
    # Null if the worker only polls.
    is_listening = models.BooleanField(_("listening"), null=True)
    is_draining = models.BooleanField(_("draining"), default=False)
    # The digest of its settings for the domain, and its RETENTION in seconds.
    settings_digest = models.TextField(null=True, editable=False)  # noqa: DJ001
    retention = models.JSONField(null=True, editable=False)
    drain_requested_at = models.DateTimeField(_("asked to drain at"), null=True)
    started_at = models.DateTimeField(_("started at"), db_default=Now())
    seen_at = models.DateTimeField(_("last seen"), db_default=Now())

    objects = WorkerStatusQuerySet.as_manager()

    class Meta:
        verbose_name = _("worker")
        verbose_name_plural = _("workers")
        default_permissions = ("view",)
        permissions: ClassVar = [("drain_worker", _("Can ask a worker to drain"))]

    def __str__(self) -> str:
        return self.worker_id


class ActivityBucket(DerivedState):
    """The starts and outcomes of all workers in the `seconds` from `start`. It names no tenant."""

    pk = models.CompositePrimaryKey("seconds", "start")
    seconds = models.IntegerField()
    start = models.DateTimeField()
    starts = models.BigIntegerField(default=0)
    completed = models.BigIntegerField(default=0)
    failed = models.BigIntegerField(default=0)
    retried = models.BigIntegerField(default=0)
    # Seconds from due to start.
    total_wait = models.FloatField(default=0)
    max_wait = models.FloatField(default=0)

    class Meta:
        default_permissions = ()

    def __str__(self) -> str:
        return f"{self.seconds} s from {self.start}"


class FailureBucket(DerivedState):
    """The runs of one task that failed with one class of error in the `seconds` from `start`."""

    pk = models.CompositePrimaryKey("seconds", "start", "task_path", "error_class")
    seconds = models.IntegerField()
    start = models.DateTimeField()
    # Both are empty in the row that counts the failures beyond a bucket's limit of groups.
    task_path = models.TextField(db_collation="C")
    error_class = models.TextField(db_collation="C")
    count = models.BigIntegerField()
    last_at = models.DateTimeField()

    class Meta:
        default_permissions = ()

    def __str__(self) -> str:
        return f"{self.task_path}: {self.error_class}"


class Survey(DerivedState):
    """The single row in which workers add up all tenants, a page at a time (decision 0041)."""

    id = models.SmallIntegerField(primary_key=True, default=1)
    next_step_at = models.DateTimeField(db_default=Now())
    # The pass that is under way and the last whole one, as `monitoring.survey.SurveyPass` writes them.
    current = models.JSONField(default=dict)
    finished = models.JSONField(default=dict)
    finished_at = models.DateTimeField(null=True)
    # Recent readings that scrapes share, as `monitoring.shared_gauges` writes them.
    gauges = models.JSONField(null=True)
    # The counts of the due runs, as `monitoring.backlog.Backlog` writes them.
    backlog = models.JSONField(null=True)

    class Meta:
        default_permissions = ()

    def __str__(self) -> str:
        return "survey"


class Dashboard(Policy):
    """Gives the dashboard an entry in the admin's index and its own permission. It has no table."""

    class Meta:
        proxy = True
        verbose_name = _("dashboard")
        verbose_name_plural = _("dashboard")
        default_permissions = ("view",)


class Task(Policy):
    """Gives the page of tasks an entry in the admin's index and its own permission. It has no table."""

    class Meta:
        proxy = True
        verbose_name = _("task")
        verbose_name_plural = _("tasks")
        default_permissions = ("view",)


class Queue(Policy):
    """Gives the page of queues an entry in the admin's index and its own permission. It has no table."""

    class Meta:
        proxy = True
        verbose_name = _("queue")
        verbose_name_plural = _("queues")
        default_permissions = ("view",)
