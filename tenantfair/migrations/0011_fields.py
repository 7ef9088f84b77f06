"""Adds columns and tables. No row is rewritten, and processes of 0.2.0 need not write any of them."""

from django.db import migrations, models

from tenantfair.sql import install, load

LOCKS = load("lock_beside_workers")


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0010_failure_indexes")]

    operations = [
        migrations.RunSQL(LOCKS, migrations.RunSQL.noop),
        migrations.RunSQL(install("tenantfair_absorbed.v1"), "DROP TABLE tenantfair_absorbed;"),
        migrations.RunSQL(install("tenantfair_roster_table.v1"), "DROP TABLE tenantfair_roster;"),
        migrations.RunSQL(
            install("tenantfair_recheck.v1"), "ALTER TABLE tenantfair_alarm DROP COLUMN recheck_since;"
        ),
        migrations.AddField("run", "tick", models.DateTimeField(null=True, verbose_name="tick")),
        migrations.AddField("policy", "settings_digest", models.TextField(editable=False, null=True)),
        migrations.AddField("policy", "settings_history", models.JSONField(editable=False, null=True)),
        migrations.AddField("policy", "leases_spared_up_to", models.DateTimeField(editable=False, null=True)),
        migrations.AddField("workerstatus", "settings_digest", models.TextField(editable=False, null=True)),
        migrations.AddField("workerstatus", "retention", models.JSONField(editable=False, null=True)),
        migrations.AddField("periodictick", "absent", models.JSONField(null=True)),
        migrations.AddField("periodictick", "progress", models.JSONField(null=True)),
        migrations.AddField("periodictask", "found_at", models.DateTimeField(editable=False, null=True)),
        migrations.AddField(
            model_name="partition",
            name="isolation",
            field=models.JSONField(null=True, verbose_name="isolation"),
        ),
        # Last, so that going back takes the locks first.
        migrations.RunSQL(migrations.RunSQL.noop, LOCKS),
    ]
