"""The base class and the operations that several migrations use."""

from typing import Any

from django.contrib.postgres.operations import AddIndexConcurrently
from django.db import router
from django.db.migrations import AddIndex, Migration
from django.db.migrations.exceptions import IrreversibleError
from django.db.migrations.operations.base import Operation

_INDEX_OF_TABLE = """
    SELECT index.oid::regclass::text FROM pg_index JOIN pg_class AS index ON index.oid = indexrelid
    WHERE indrelid = to_regclass(%s) AND index.relname = %s
"""


class ForwardOnly(Migration):
    """A migration that cannot be reversed, because the package has no earlier release's functions."""

    def __init__(self, name: str, app_label: str) -> None:
        super().__init__(name, app_label)
        # With deferred statements left, Django records a migration only after its commit. If `migrate` is
        # killed between the two, it cannot be run again.
        self.operations = [*self.operations, RunDeferred()]

    def unapply(self, project_state: Any, schema_editor: Any, collect_sql: bool = False) -> Any:
        raise IrreversibleError(
            "tenantfair cannot be migrated to an earlier release. Run `manage.py migrate tenantfair`. The"
            " previous release works on the schema that this leaves, and `zero` can then remove it"
        )


def _drop_index(schema_editor: Any, table: str, name: str) -> None:
    """Drop the index if that table has it. `IF EXISTS` would find another domain's on the search path."""
    if schema_editor.collect_sql:
        return  # `sqlmigrate` prints a script for a database in which nothing was interrupted
    with schema_editor.connection.cursor() as cursor:
        cursor.execute(_INDEX_OF_TABLE, [table, name])
        found = cursor.fetchone()
    if found:
        how = "" if _is_in_transaction(schema_editor) else "CONCURRENTLY "
        schema_editor.execute(f"DROP INDEX {how}{found[0]}", None)


def _is_in_transaction(schema_editor: Any) -> bool:
    """Return whether the caller of `migrate` has opened a transaction, in which nothing is concurrent."""
    return not schema_editor.connection.get_autocommit()


def _build_indexes_plainly(schema_editor: Any) -> None:
    """Take CONCURRENTLY out of the rest of this migration."""
    execute = schema_editor.execute
    schema_editor.execute = lambda sql, params=(): execute(
        str(sql).replace("INDEX CONCURRENTLY", "INDEX"), params
    )


class DropLeftoverIndex(Operation):
    """Drops what an interrupted build has left, before an index is built with `RunSQL`.

    Inside a transaction, it also makes that build a plain one.
    """

    def __init__(self, table: str, name: str) -> None:
        self.table = table
        self.name = name

    def state_forwards(self, app_label: str, state: Any) -> None:
        pass

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        if router.allow_migrate(schema_editor.connection.alias, app_label):
            _drop_index(schema_editor, self.table, self.name)
            if _is_in_transaction(schema_editor):
                _build_indexes_plainly(schema_editor)


class ReplaceIndexConcurrently(AddIndexConcurrently):
    """Drops the index first, because an interrupted build leaves an invalid one of the same name.

    Unlike Django's operation, it works inside a transaction, where it builds the index plainly.
    """

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        model = to_state.apps.get_model(app_label, self.model_name)
        if self.allow_migrate_model(schema_editor.connection.alias, model):
            _drop_index(schema_editor, model._meta.db_table, self.index.name)
            operation = AddIndex if _is_in_transaction(schema_editor) else AddIndexConcurrently
            operation.database_forwards(self, app_label, schema_editor, from_state, to_state)


class RunDeferred(Operation):
    """Runs the statements that Django keeps for the end of a migration, such as those of some indexes."""

    def describe(self) -> str:
        return "Run the deferred statements"

    def state_forwards(self, app_label: str, state: Any) -> None:
        pass

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        while schema_editor.deferred_sql:
            schema_editor.execute(schema_editor.deferred_sql.pop(0), None)
