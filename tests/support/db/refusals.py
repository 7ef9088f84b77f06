"""Connections that the test server really refuses."""

from contextlib import closing
from uuid import uuid4

import pytest
from django.db import connection

from tenantfair.execution import refusals


@pytest.fixture
def refused_role(transactional_db, monkeypatch):
    """The name of a role that may have no connection. Attempts do not pause after its refusal."""
    monkeypatch.setattr(refusals, "_PAUSE_SECONDS", 0)
    name = f"refused_{uuid4().hex}"
    with connection.cursor() as cursor:
        cursor.execute(f"CREATE ROLE {name} LOGIN PASSWORD '{name}' CONNECTION LIMIT 0")
    yield name
    with connection.cursor() as cursor:
        cursor.execute(f"DROP ROLE {name}")


def connect_as(role):
    with closing(connection.copy()) as other:
        other.settings_dict.update(USER=role, PASSWORD=role)
        other.ensure_connection()
