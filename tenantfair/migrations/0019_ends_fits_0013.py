"""Adds the columns of `on_end`."""

from django.db import migrations, models

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.migrations._operations import ForwardOnly
from tenantfair.sql import install


class Migration(ForwardOnly):
    dependencies = [("tenantfair", "0018_indexes_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.AddField("run", "on_end", models.JSONField(null=True)),
        migrations.AddField("run", "followed_end", models.JSONField(null=True)),
        migrations.RunSQL(install("absorbed_ends")),
    ]
