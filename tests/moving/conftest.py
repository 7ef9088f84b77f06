"""The second database of these tests is migrated once for each module, and emptied after each test."""

import pytest
from django.db import connections

from tests.support.db.domains import scratch_domain
from tests.support.db.many_databases import listing


@pytest.fixture(scope="module")
def east_schema(django_db_setup, django_db_blocker):
    with django_db_blocker.unblock(), scratch_domain("east") as alias:
        # Django's test cases block every alias that exists when they start.
        kept = connections.settings.pop(alias)
        yield alias, kept
        connections.settings[alias] = kept


@pytest.fixture
def east(east_schema, settings, transactional_db):
    alias, connections.settings[alias] = east_schema
    try:
        with listing(alias, settings):
            yield alias
    finally:
        with connections[alias].cursor() as cursor:
            tables = ("run", "batch", "partition", "policy", "periodictask", "auditentry")
            cursor.execute(f"TRUNCATE {', '.join(f'tenantfair_{table}' for table in tables)} CASCADE")
        del connections.settings[alias]
