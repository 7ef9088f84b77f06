"""Marks the columns that were added after migration 0015, so that a project's older data migrations work."""

from __future__ import annotations

from typing import Any, TypeVar

from django.db.models import Field
from django.db.models.expressions import Col

from tenantfair.db import migrating

F = TypeVar("F", bound="Field[Any, Any]")


class AddedColumn(Col):
    """A column that reads as NULL until `migrate` has added it."""

    def as_postgresql(self, compiler: Any, connection: Any) -> Any:
        field = self.target
        # The definition of an index or a constraint has no alias.
        if self.alias and migrating.lacks_column(connection.alias, field.model._meta.db_table, field.attname):
            return f"NULL::{field.db_type(connection)}", ()
        return self.as_sql(compiler, connection)


def added(field: F) -> F:
    """Return a nullable `field`, which queries now read as an `AddedColumn`."""
    # Not a subclass, which Django would refuse to mix with its own fields in `Coalesce()` or `Greatest()`.
    vars(field)["get_col"] = lambda alias, output_field=None: AddedColumn(alias, field, output_field)
    return field
