"""Behind PgBouncer, a task's connection is closed and not reset, so what the pooler has set up stays."""

from __future__ import annotations

from contextlib import ExitStack
from unittest.mock import patch

import psycopg
import pytest
from django.db import connection, connections

from tenantfair.db import wakeups
from tenantfair.execution.connections import reuse
from tests.execution.steps import one_slot
from tests.execution.test_thread_state import ALIAS, KEEPING, LEAVE_STATE, POOL, SESSION, configure, sql  # noqa: F401
from tests.support.db.notifications import Ear
from tests.support.db.pgbouncer import PROGRAM, PgBouncer
from tests.support.db.rows import connect

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="pgbouncer is not installed")

SETTINGS = {
    "default": KEEPING["while busy"],
    "kept": KEEPING["for ever"],
    "pool": KEEPING["pool"],
    "pool that prepares": {"OPTIONS": {"pool": POOL, "prepare_threshold": 100}},
}
SET_UP = "SELECT current_setting('application_name'), current_setting('statement_timeout')"


@pytest.fixture(params=SETTINGS)
def start_bouncer(request, configure):  # noqa: F811
    """Return a function that puts PgBouncer, with one server session, between the tasks and the database."""
    info = connection.connection.info
    server = (
        f"host={info.host} port={info.port} user={info.user} connect_query='SET statement_timeout = 30000'"
    )
    if info.password:
        server += f" password='{info.password}'"

    def start(**settings):
        bouncer = stack.enter_context(PgBouncer(server, default_pool_size=1, **settings))
        stack.callback(lambda: connections.create_connection(ALIAS).close_pool())
        changes = SETTINGS[request.param]
        options = changes.get("OPTIONS", {}) | {"application_name": "shop"}
        configure(**changes | {"HOST": "127.0.0.1", "PORT": bouncer.port, "OPTIONS": options})
        connections.settings[ALIAS]["OPTIONS"].pop("host", None)
        return bouncer

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize("mode", ["session", "transaction"])
def test_tasks_and_other_clients_keep_what_the_pooler_has_set_up(start_bouncer, mode, caplog):
    # In session mode, PgBouncer's own default reset would remove the effect of `connect_query`.
    bouncer = start_bouncer(pool_mode=mode, server_reset_query="")

    with one_slot() as slot:
        seen = [slot.run(lambda: sql(SET_UP)) for _ in range(3)]

    assert seen == [["shop", "30s"]] * 3
    # In session mode, an idle connection of Django's pool would keep the only server session.
    connections.create_connection(ALIAS).close_pool()
    with psycopg.connect(bouncer.url(connection.settings_dict["NAME"]), application_name="web") as other:
        assert other.execute(SET_UP).fetchone() == ("web", "30s")
    assert [record for record in caplog.records if record.levelname != "INFO"] == []


@pytest.mark.parametrize(
    "settings",
    [{"pool_mode": "session"}, {"pool_mode": "transaction", "server_reset_query_always": 1}],
    ids=lambda settings: settings["pool_mode"],
)
def test_the_poolers_reset_keeps_one_tenants_session_state_from_the_next(start_bouncer, settings):
    start_bouncer(**settings)

    with one_slot() as slot:
        new = slot.run(lambda: sql(SESSION))
        slot.run(lambda: sql(LEAVE_STATE))

        assert slot.run(lambda: sql(SESSION), "globex") == new


@pytest.mark.django_db(transaction=True)
def test_a_wake_up_passes_in_transaction_mode_and_leaves_no_setting(start_bouncer):
    start_bouncer(pool_mode="transaction", server_reset_query="")

    with connect() as session, one_slot() as slot:
        ear = Ear(session)
        assert slot.run(lambda: wakeups.request(ALIAS) or sql("SHOW lock_timeout")) == ["0"]
        assert ear.heard() == [""]


@pytest.mark.parametrize("start_bouncer", ["default"], indirect=True)
def test_by_default_a_pooler_is_recognised_once_and_each_connection_is_closed(start_bouncer):
    start_bouncer(pool_mode="transaction")
    sessions = []

    with one_slot() as slot, patch.object(reuse, "_send", wraps=reuse._send) as send:
        for _ in range(3):
            slot.run(lambda: sql("SELECT 1") and sessions.append(connections[ALIAS].connection))
            assert sessions[-1].closed

    assert send.call_count == 1
