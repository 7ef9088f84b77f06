"""States of the database in which no run starts."""

from contextlib import contextmanager
from unittest.mock import patch

from django.db import connection

from tests.support.db.rows import sessions


@contextmanager
def read_only():
    """Connect anew, with writes refused from the start."""
    options = connection.settings_dict["OPTIONS"]
    connection.close()
    try:
        with patch.dict(options, options=f"{options.get('options', '')} -c default_transaction_read_only=on"):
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
