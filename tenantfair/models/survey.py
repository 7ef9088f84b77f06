"""The roll-up from which monitoring reads the figures of a large domain. No claim reads it."""

from __future__ import annotations

from django.db import models
from django.db.models.functions import Now

from tenantfair.models._base import DerivedState


class Survey(DerivedState):
    """The single row in which workers add up all tenants, a page at a time (decision 0041)."""

    id = models.SmallIntegerField(primary_key=True, default=1)
    next_step_at = models.DateTimeField(db_default=Now())
    # The pass that is under way and the last whole one, as `monitoring.survey.SurveyPass` writes them.
    current = models.JSONField(default=dict)
    finished = models.JSONField(default=dict)
    finished_at = models.DateTimeField(null=True)

    class Meta:
        default_permissions = ()

    def __str__(self) -> str:
        return "survey"
