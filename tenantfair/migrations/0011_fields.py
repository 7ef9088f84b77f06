"""Adds columns and tables. No row is rewritten, and processes of 0.2.0 need not write any of them."""

from django.db import migrations, models

from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0010_failure_indexes")]

    operations = [
        migrations.RunSQL(install("tenantfair_absorbed.v1"), "DROP TABLE tenantfair_absorbed;"),
        migrations.AddField("run", "tick", models.DateTimeField(null=True, verbose_name="tick")),
        migrations.AddField("periodictick", "progress", models.JSONField(null=True)),
        migrations.AddField("periodictask", "found_at", models.DateTimeField(editable=False, null=True)),
        migrations.AddField(
            model_name="partition",
            name="isolation",
            field=models.JSONField(null=True, verbose_name="isolation"),
        ),
    ]
