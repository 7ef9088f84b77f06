"""Adds the types that hold the state of a claim. Releases from 0.3.0 on work with that."""

from django.db import migrations

from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "0026_functions_fits_0013")]

    operations = [migrations.RunSQL(install("call_types.v1"), install("call_types.v1.reverse"))]
