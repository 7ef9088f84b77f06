"""Operations that several migrations use. What they do to the schema is part of those migrations."""

from typing import Any

from django.contrib.postgres.operations import AddIndexConcurrently


class ReplaceIndexConcurrently(AddIndexConcurrently):
    """Drops the index first, because an interrupted build leaves an invalid one of the same name.

    Unlike Django's operation, it asks the router before it refuses a transaction: django-tenants runs every
    app's migrations on a new tenant's schema, inside the transaction that saves the tenant.
    """

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        if self._is_allowed(app_label, schema_editor, to_state):
            super().database_backwards(app_label, schema_editor, to_state, from_state)
            super().database_forwards(app_label, schema_editor, from_state, to_state)

    def database_backwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        if self._is_allowed(app_label, schema_editor, from_state):
            super().database_backwards(app_label, schema_editor, from_state, to_state)

    def _is_allowed(self, app_label: str, schema_editor: Any, state: Any) -> bool:
        model = state.apps.get_model(app_label, self.model_name)
        return self.allow_migrate_model(schema_editor.connection.alias, model)
