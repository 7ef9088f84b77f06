"""Two databases for tests, `default` and `east`. A tenant whose id starts with "e" is on `east`."""

from contextlib import contextmanager

import pytest
from django.db import connections

from tenantfair import databases, policy
from tests.support.db.templates import cloned_domain

EAST = "scratch_east"
# Exceptions to the rule, by tenant id: an alias, or an error to raise.
PLACED = {}


def database_for(tenant_id):
    found = PLACED.get(tenant_id, EAST if tenant_id.startswith("e") else "default")
    if isinstance(found, Exception):
        raise found
    return found


@pytest.fixture
def east(settings, transactional_db):
    """The alias of the second database. Both have a policy with a cap of 3."""
    with cloned_domain("east") as alias, listing(alias, settings):
        yield alias


@contextmanager
def listing(alias, settings):
    """Put `default` and `alias` into the settings, and start their policies."""
    settings.TENANTFAIR = {
        "DEFAULT_MAX_ACTIVE_RUNS": 3,
        "DATABASES": ["default", alias],
        "DATABASE_FOR_TENANT": f"{__name__}.database_for",
    }
    for each in databases.aliases():
        policy.synchronize(each)
    yield
    PLACED.clear()
    databases._failed_at.clear()
    databases._silent_until.clear()


@contextmanager
def down(alias):
    """Make every statement on `alias` fail as on a server that is shutting down."""

    def shut_down(execute, sql, params, many, context):
        return execute(
            "DO $$ BEGIN RAISE 'shutting down' USING ERRCODE = '57P03'; END $$", None, False, context
        )

    with connections[alias].execute_wrapper(shut_down):
        yield
