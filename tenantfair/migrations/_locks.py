"""The locks of a migration that changes the tables of nudges, alarms and progress."""

from typing import Any

from django.db import migrations, router

from tenantfair.sql import load


class _Lock(migrations.RunSQL):
    """First fires the pending triggers of the caller's transaction, which forbid altering their tables."""

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        connection = schema_editor.connection
        if connection.savepoint_ids and router.allow_migrate(connection.alias, app_label):
            connection.check_constraints()
        super().database_forwards(app_label, schema_editor, from_state, to_state)


def lock_with_parking(*more: str) -> migrations.RunSQL:
    """Return `lock_beside_workers` for those tables too. Put it first.

    Sweeps take the nudges before the policy, and the progress before the runs, so later locks could deadlock.
    """
    mode = "IN ACCESS EXCLUSIVE MODE"
    tables = ", ".join(["tenantfair_nudge, tenantfair_alarm, tenantfair_progress", *more])
    lock = load("lock_beside_workers").replace(mode, f", {tables} {mode}")
    return _Lock(lock, migrations.RunSQL.noop)
