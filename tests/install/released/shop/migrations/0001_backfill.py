"""A data migration that was written for tenantfair 0.4.0."""

from django.db import migrations
from programs import backfill


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0015_functions_fits_0013")]
    operations = [migrations.RunPython(backfill)]
