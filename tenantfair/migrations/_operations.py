"""Operations that several migrations use. Their behaviour is part of those migrations."""

from typing import Any

from django.contrib.postgres.operations import AddIndexConcurrently


class ReplaceIndexConcurrently(AddIndexConcurrently):
    """Drops the index first, because an interrupted build leaves an invalid one of the same name."""

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        self.database_backwards(app_label, schema_editor, to_state, from_state)
        super().database_forwards(app_label, schema_editor, from_state, to_state)
