"""The listener and the watchdog find the tables that Django's connections find."""

import pytest
from django.db import connection, connections
from django.db.backends.signals import connection_created

from tenantfair.db import wakeups
from tenantfair.models import Run
from tenantfair.worker.connections.own import WorkerConnections
from tenantfair.worker.system.watchdog import Watchdog
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import LONG_AGO, claimed_lease, policy_in_force
from tests.support.worker_parts import until
from tests.worker.services.test_listener import listening

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(params=["assume_role", "connection_created"])
def hidden_tables(request, monkeypatch):
    """Move the tables to a schema that new sessions find only through a role, or only through a receiver."""

    def set_search_path(connection, **_):
        connection.connection.execute("SET search_path = hidden")

    policy_in_force()
    lease = claimed_lease()
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE hidden SUPERUSER; ALTER SCHEMA public RENAME TO hidden")
        cursor.execute("SET search_path = hidden")
        if request.param == "assume_role":
            monkeypatch.setitem(connections.settings["default"]["OPTIONS"], "assume_role", "hidden")
        else:
            connection_created.connect(set_search_path)
        try:
            yield lease
        finally:
            connection_created.disconnect(set_search_path)
            cursor.execute("ALTER SCHEMA hidden RENAME TO public; DROP ROLE hidden; RESET search_path")


def test_wake_ups_are_sent_and_heard_and_the_watchdog_renews(hidden_tables):
    with listening() as (_, woken):
        wakeups.request()
        assert woken.acquire(timeout=LONGEST_WAIT_SECONDS)

    connections_of = WorkerConnections("default", "hidden")
    connections_of.probe()
    watchdog = Watchdog(
        rows=1,
        interval=0.1,
        params=lambda: connections_of.params("default"),
        session_settings=connections_of.session_settings,
        worker_id="hidden",
    )
    watchdog.write_row(0, hidden_tables)
    watchdog.ensure_running()
    try:
        until(lambda: Run.objects.get().claimed_at > LONG_AGO, "the watchdog renews")
    finally:
        watchdog.stop()
