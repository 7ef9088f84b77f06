"""Connections that the test server really refuses."""

from uuid import uuid4

import pytest
from django.db import connection


@pytest.fixture
def refused_role(transactional_db):
    """The name of a role that may have no connection. It is also its password."""
    name = f"refused_{uuid4().hex}"
    with connection.cursor() as cursor:
        cursor.execute(f"CREATE ROLE {name} LOGIN PASSWORD '{name}' CONNECTION LIMIT 0")
    yield name
    with connection.cursor() as cursor:
        cursor.execute(f"DROP ROLE {name}")


def allow(role, count):
    with connection.cursor() as cursor:
        cursor.execute(f"ALTER ROLE {role} CONNECTION LIMIT {count}")
