"""States of the database in which no run starts."""

from contextlib import contextmanager
from unittest import mock

from django.db import connection

from tests.support.db.rows import sessions


@contextmanager
def read_only(whose="DATABASE"):
    """Connect anew, with writes refused from the start."""
    alter = f"ALTER {whose} {connection.ops.quote_name(connection.settings_dict['NAME'])}"
    with sessions() as another:
        (session := another()).execute(f"{alter} SET default_transaction_read_only = on")
        connection.close()
        try:
            yield
        finally:
            session.execute(f"{alter} RESET default_transaction_read_only")
            connection.close()


@contextmanager
def read_only_client():
    """Connect anew, with an option that refuses this client's writes."""
    with mock.patch.dict(connection.settings_dict["OPTIONS"], options="-c default_transaction_read_only=on"):
        connection.close()
        try:
            yield
        finally:
            connection.close()


@contextmanager
def open_plan_change(tenant):
    """Change a cap in another session, in a savepoint as a nested `atomic()` does, and do not commit."""
    with sessions() as another:
        session = another(application_name="billing")
        with session.transaction(force_rollback=True):
            with session.transaction():
                session.execute(
                    "UPDATE tenantfair_partition SET max_active = 7 WHERE scope_key = %s", [tenant]
                )
            yield session
