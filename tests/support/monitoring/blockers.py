"""States of the database in which no run starts."""

from contextlib import ExitStack, contextmanager
from datetime import timedelta
from unittest import mock

from django.db import connection

from tenantfair.runs.explanation import server_waits
from tests.support.db.rows import in_background, sessions
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import until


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


@contextmanager
def held_lock(held, *wanted, **parameters):
    """Let the application `migrate` keep the locks of a statement, and one session wait for each of `wanted`.

    They queue up in that order, and count as long waits at once. Yield the holder's process id.
    """
    with sessions() as another, ExitStack() as stack:
        stack.enter_context(mock.patch.object(server_waits, "_LONG_WAIT", timedelta(0)))
        holder, observer = another(application_name="migrate", **parameters), another()
        waiting = "SELECT count(*) FROM pg_locks WHERE pid = %s AND waitstart IS NOT NULL"
        ends = []
        stack.callback(lambda: [end.result(LONGEST_WAIT_SECONDS) for end in ends])
        with holder.transaction(force_rollback=True):
            holder.execute(held)
            for statement in wanted:
                pid = (waiter := another(**parameters)).info.backend_pid
                ends.append(in_background(waiter.execute, f"BEGIN; {statement}; ROLLBACK"))
                until(lambda pid=pid: observer.execute(waiting, [pid]).fetchone()[0], "a session waits")
            yield holder.info.backend_pid
