"""The locks of a migration that changes the tables of nudges and alarms."""

from django.db import migrations

from tenantfair.sql import load


def lock_with_parking() -> migrations.RunSQL:
    """Return `lock_beside_workers` for those tables too. Put it first, and for the reverse also last.

    A sweep takes the nudges before the policy, so a later lock on them could deadlock.
    """
    mode = "IN ACCESS EXCLUSIVE MODE"
    lock = load("lock_beside_workers").replace(mode, f", tenantfair_nudge, tenantfair_alarm {mode}")
    return migrations.RunSQL(lock, lock)
