"""Indexes the failed and cancelled runs of each tenant, without blocking workers while the index is built."""

from typing import Any

from django.contrib.postgres.operations import AddIndexConcurrently
from django.db import migrations, models


class ReplaceIndexConcurrently(AddIndexConcurrently):
    """Drops the index first, because an interrupted build leaves an invalid one of the same name."""

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        self.database_backwards(app_label, schema_editor, to_state, from_state)
        super().database_forwards(app_label, schema_editor, from_state, to_state)


class Migration(migrations.Migration):
    atomic = False

    dependencies = [("tenantfair", "0002_install")]

    operations = [
        ReplaceIndexConcurrently(
            model_name="run",
            index=models.Index(
                condition=models.Q(("status__in", ["failed", "cancelled"])),
                fields=["scope_key", "status", "id"],
                name="tenantfair_run_unsuccessful",
            ),
        ),
    ]
