"""The base class, the field and the helper that the models share."""

from __future__ import annotations

from typing import Any

from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.db import models
from django.db.models import F, Func

# Django's own error would ask for an app_label on our models.
if not apps.is_installed("tenantfair"):
    raise ImproperlyConfigured('Add "tenantfair" to INSTALLED_APPS, then run `manage.py migrate`.')


def check_function(function: str, *columns: str) -> Func:
    """Return a CHECK constraint that calls an installed SQL function with `columns` (decision 0014)."""
    return Func(*(F(column) for column in columns), function=function, output_field=models.BooleanField())


class GeneratedField(models.GeneratedField):
    """Django's field, without the checks that make Django 6.1 connect to every database.

    They only ask whether the server supports such columns, and every supported PostgreSQL does.
    """

    def check(self, **kwargs: Any) -> Any:
        return super().check(**kwargs | {"databases": []})

    def deconstruct(self) -> Any:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.GeneratedField", args, kwargs


class DerivedState(models.Model):
    """A table that the database fills from the other tables. `loaddata` skips its rows.

    Loading the runs and partitions of a fixture rebuilds them. A dumped copy would contradict or double that.
    """

    class Meta:
        abstract = True

    def _save_table(self, raw: bool = False, *args: Any, **kwargs: Any) -> bool:
        # Deserializers bypass save() and save_base(), and a pre_save receiver cannot cancel a write.
        return raw or super()._save_table(raw, *args, **kwargs)  # type: ignore[misc]
