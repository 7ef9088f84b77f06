"""Sets up a new database in one step, so that a project's data migration never meets half a schema.

It replaces all migrations but the last, which `makemigrations` gives to projects as a dependency. If they
depended on this one, a longer `replaces` would make their history inconsistent. Django records it in older
databases too, so its name says which release fits.
"""

from importlib import import_module
from pkgutil import iter_modules
from typing import Any

from django.db import migrations

import tenantfair.migrations
from tenantfair.migrations._functions import installation, removal

_, *REPLACED, _ = sorted(
    each.name for each in iter_modules(tenantfair.migrations.__path__) if each.name[0] == "0"
)
PARTS = [import_module(f"tenantfair.migrations.{name}").Migration(name, "tenantfair") for name in REPLACED]
INSTALL = migrations.RunSQL(installation(), removal())


class Migration(migrations.Migration):
    initial = True
    replaces = [("tenantfair", name) for name in REPLACED]

    operations = [*(operation for part in PARTS for operation in part.operations), INSTALL]

    def unapply(self, project_state: Any, schema_editor: Any, collect_sql: bool = False) -> Any:
        """Drop everything at once, because the replaced migrations cannot be reversed."""
        INSTALL.database_backwards(self.app_label, schema_editor, project_state, project_state)
        return project_state
