"""The locks of a migration that changes the tables of nudges, alarms and progress."""

from django.db import migrations

from tenantfair.sql import load


def lock_with_parking() -> migrations.RunSQL:
    """Return `lock_beside_workers` for those tables too. Put it first, and for the reverse also last.

    Sweeps take the nudges before the policy, and the progress before the runs, so later locks could deadlock.
    """
    mode = "IN ACCESS EXCLUSIVE MODE"
    tables = "tenantfair_nudge, tenantfair_alarm, tenantfair_progress"
    lock = load("lock_beside_workers").replace(mode, f", {tables} {mode}")
    return migrations.RunSQL(lock, lock)
