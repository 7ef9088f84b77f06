"""Replaces the claim function of 0002, and parks the tenants that can be granted nothing.

The migration is not atomic, so that enqueues go on during the parking. Each operation is one transaction, and can
be run again.
"""

from django.db import migrations

from tenantfair.sql import install, load, manifest

FILES = manifest.INSTALLED_BY["0006_small_claim"]
SUPERSEDED = ("tenantfair_fold.v1", "tenantfair_run_unfinished.v1", *manifest.DROPPED, "tenantfair_claim.v1")
REPLACED = {"tenantfair_claim", "tenantfair_fold", "tenantfair_pending_fold", "tenantfair_run_inserted"}
ADDED = [name for file in FILES for name in manifest.functions_of(file) if name not in REPLACED]


class Migration(migrations.Migration):
    atomic = False

    dependencies = [("tenantfair", "0005_scheduling_indexes")]

    operations = [
        migrations.RunSQL(
            load("lock_domain") + "".join(map(install, FILES)) + install("replace_first_claim"),
            load("lock_domain")
            + "".join(map(install, SUPERSEDED))
            + f"DROP FUNCTION IF EXISTS {', '.join(ADDED)} CASCADE;"
            + "ALTER TABLE tenantfair_partition DROP CONSTRAINT IF EXISTS tenantfair_partition_parent;",
        ),
        migrations.RunSQL(load("park_all"), migrations.RunSQL.noop),
    ]
