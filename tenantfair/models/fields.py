"""Fields that take a schedule as people type it, and store its plain form.

They convert in the field, so that `bulk_create()` and `update()` do it too. To migrations they are Django's
own fields, because the columns are the same.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from django.db import models

from tenantfair.core.cron import normal_form
from tenantfair.utils.quantities import parse_duration

if TYPE_CHECKING:
    _Text = models.TextField[str, str]
    _Integer = models.PositiveIntegerField[int | str | timedelta | None, int | None]
else:
    _Text, _Integer = models.TextField, models.PositiveIntegerField


class CronField(_Text):
    """A cron expression, which may be given as "@daily" or with long names."""

    def to_python(self, value: Any) -> Any:
        text = super().to_python(value)
        return text and normal_form(text)

    def deconstruct(self) -> Any:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.TextField", args, kwargs


class IntervalField(_Integer):
    """Whole seconds, which may be given as "15m" or a timedelta."""

    def to_python(self, value: Any) -> Any:
        return super().to_python(_whole_seconds(value))

    def get_prep_value(self, value: Any) -> Any:
        return super().get_prep_value(_whole_seconds(value))

    def deconstruct(self) -> Any:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.PositiveIntegerField", args, kwargs


def _whole_seconds(value: Any) -> Any:
    """Return a duration of whole seconds as an integer. Django's field refuses the other durations."""
    if isinstance(value, str | timedelta):
        with suppress(ValueError):
            seconds = parse_duration(value) if isinstance(value, str) else value.total_seconds()
            if seconds.is_integer():
                return int(seconds)
    return value
