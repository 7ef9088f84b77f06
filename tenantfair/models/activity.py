"""Counts of what the workers did, in buckets of time. They name no tenant, and no claim reads them."""

from __future__ import annotations

from django.db import models

from tenantfair.models._base import DerivedState


class ActivityBucket(DerivedState):
    """The starts and outcomes of all workers in the `seconds` from `start`."""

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
