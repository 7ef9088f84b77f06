"""Adds the columns of `on_end`. Releases from 0.3.0 on work with them."""

from django.db import migrations, models

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0018_indexes_fits_0013")]

    operations = [
        lock_with_parking(),
        migrations.AddField("run", "on_end", models.JSONField(null=True)),
        migrations.AddField("run", "followed_end", models.JSONField(null=True)),
        migrations.RunSQL(install("recorded_ends.v1"), install("recorded_ends.v1.reverse")),
        lock_with_parking(),
    ]
