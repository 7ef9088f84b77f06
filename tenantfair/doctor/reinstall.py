"""Recreates the functions and triggers from the shipped files."""

from __future__ import annotations

from typing import Final

from django.db import connections, transaction

from tenantfair import schema, sql
from tenantfair.conf import get_settings
from tenantfair.doctor.bodies import changed_functions
from tenantfair.doctor.repair import LOCK_TIMEOUT_MS, Change, blocked_as_such
from tenantfair.exceptions import SchemaMismatch
from tenantfair.sql import manifest

# Dropping this trigger waits for every transaction with a pending delta, so it is only created if missing.
_FOLD_TRIGGER: Final = "tenantfair_pending_fold"
_FOLD_PROBLEM: Final = f"trigger tenantfair_pending.{_FOLD_TRIGGER} is "
_LOCKED: Final = (
    "tenantfair_policy, tenantfair_run, tenantfair_pending, tenantfair_partition, tenantfair_schedule"
)
# Prefixes of the problems that concern tables, which cannot be recreated without losing rows.
_BEYOND_REPAIR: Final = ("column ", "table ")


def reinstall(using: str | None = None, *, lock_timeout_ms: int = LOCK_TIMEOUT_MS) -> list[Change]:
    """Recreate all functions and triggers in one transaction, and return the problems that this solved.

    This also enables the triggers and binds the functions to their current schema. `repair` counts the runs
    that were written while triggers were missing. Raises `SchemaMismatch` if a migration is pending or a
    table or column is missing, `RepairBlocked` after waiting `lock_timeout_ms` for a lock, and `RuntimeError`
    inside a transaction.
    """
    alias = using or get_settings().database
    before = _problems(alias)
    if schema.pending_migrations(alias) or any(problem.startswith(_BEYOND_REPAIR) for problem in before):
        raise SchemaMismatch(before, schema.remedy(alias))
    with blocked_as_such(), transaction.atomic(using=alias, durable=True):
        with connections[alias].cursor() as cursor:
            cursor.execute("SELECT set_config('lock_timeout', %s, true)", [f"{lock_timeout_ms}ms"])
            # In the order in which claims and commits take them.
            cursor.execute(f"LOCK TABLE {_LOCKED} IN SHARE ROW EXCLUSIVE MODE")
            for name in manifest.current_files():
                stem, _, _ = name.partition(".")
                if stem == _FOLD_TRIGGER:
                    if not any(problem.startswith(_FOLD_PROBLEM) for problem in before):
                        continue
                    cursor.execute("DROP TRIGGER IF EXISTS tenantfair_pending_fold ON tenantfair_pending")
                cursor.execute(sql.install(name))
        after = _problems(alias)
    return [Change(what="reinstalled", name=problem) for problem in before if problem not in after]


def _problems(alias: str) -> list[str]:
    bodies = (f"function {name} is not the shipped text" for name in changed_functions(alias))
    return [*schema.problems(alias), *bodies]
