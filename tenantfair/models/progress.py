"""The table of what running tasks have reported."""

from __future__ import annotations

from django.db import models

from tenantfair.models.base import DerivedState


class Progress(DerivedState):
    """The latest progress of one attempt. It shows only while the run has this claim token.

    A worker that has lost a run therefore cannot overwrite its successor's row. There is no foreign key,
    whose check would wait for a task that has locked its run.
    """

    claim_token = models.UUIDField(primary_key=True)
    run_id = models.UUIDField()
    done = models.BigIntegerField()
    total = models.BigIntegerField(null=True)
    message = models.TextField()
    # What a task of another framework has reported, in that framework's own format.
    detail = models.TextField(null=True)  # noqa: DJ001 - NULL takes no space
    # When the values last changed.
    reported_at = models.DateTimeField(null=True)

    class Meta:
        default_permissions = ()

    def __str__(self) -> str:
        return str(self.run_id)
