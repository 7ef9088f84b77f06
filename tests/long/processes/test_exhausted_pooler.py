"""A worker process behind a PgBouncer whose server sessions are all in use."""

from contextlib import ExitStack

import psycopg
import pytest

from tests.long.processes.stage import until
from tests.support.db.pgbouncer import PROGRAM, PgBouncer

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="pgbouncer is not installed")


def test_a_worker_does_not_fill_it_with_abandoned_clients(stage, monkeypatch):
    with stage.connect() as direct:
        server = f"host={direct.info.host} port={direct.info.port} user={direct.info.user}"
        server += f" password='{direct.info.password}'" if direct.info.password else ""

    with ExitStack() as stack:
        bouncer = stack.enter_context(PgBouncer(server, pool_mode="transaction", default_pool_size=1))
        environment = stage.environment() | {"DATABASE_URL": bouncer.url(stage.database)}
        monkeypatch.setattr(stage, "environment", lambda: environment)
        worker = stage.start_worker("--no-listen")
        stage.until_completed(*stage.enqueue("quick"))

        with psycopg.connect(bouncer.url(stage.database)) as hog:
            # The fault under test: ten deadlines of the dispatcher pass.
            hog.execute("SELECT pg_sleep(30)")
            console = psycopg.connect(
                bouncer.url("pgbouncer"), autocommit=True, cursor_factory=psycopg.ClientCursor
            )
            clients = stack.enter_context(console).execute("SHOW CLIENTS").fetchall()

        # Each of its connections and spares has been abandoned at most once.
        assert len(clients) <= 2 + 2 * 5
        worker.until_said("The connection of the dispatcher has not answered")
        stage.enqueue("quick")
        until(lambda: stage.statuses() == {"completed": 2}, "it works again")
