"""Installs the functions that are new or have changed since 0010."""

from django.db import migrations

from tenantfair.sql import install, load, manifest, pinned

FILES = manifest.INSTALLED_BY["0013_functions"]
# The first file has the earlier functions of tenantfair_run_updated.v2, and one that a later file supersedes.
SUPERSEDED = ["tenantfair_run_unfinished.v1", *manifest.superseded_by("0013_functions")]
REPLACED = {name for file in SUPERSEDED for name in manifest.functions_of(file)}
ADDED = [name for file in FILES for name in manifest.functions_of(file) if name not in REPLACED]
REMOVED = ("tenantfair_members", "tenantfair_rotation", "tenantfair_group_work")


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0012_indexes")]

    operations = [
        migrations.RunSQL(
            # The roster is filled from the runs, and must see those that commit while the locks are awaited.
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;"
            + load("lock_beside_workers")
            + "".join(map(install, FILES))
            + pinned(f"DROP FUNCTION {', '.join(REMOVED)};")
            + load("enlist_all")
            + pinned(load("record_arrivals")),
            load("lock_beside_workers")
            + pinned(load("forget_arrivals") + load("put_all_back"))
            + "".join(map(install, SUPERSEDED))
            + pinned(f"DROP FUNCTION {', '.join(ADDED)} CASCADE;"),
        ),
    ]
