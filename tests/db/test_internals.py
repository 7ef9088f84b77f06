"""Without the undocumented parts of psycopg and Django, everything still works."""

from types import SimpleNamespace

import psycopg
import pytest
from psycopg import sql

from tenantfair.db import internals, pipeline, wakeups
from tenantfair.models import Run
from tenantfair.sql import statement
from tests.support.db.rows import connect
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import policy_in_force, run_in
from tests.support.worker_parts import run_until_idle

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.parametrize(
    ("module", "name"), [(internals, "error_from_result"), (internals, "Transformer"), (psycopg.pq, "PGconn")]
)
def test_a_worker_runs_without_pipeline_mode_when_the_driver_lacks_a_part(module, name, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(module, name, None)
        supported = pipeline.is_supported()
    monkeypatch.setattr(pipeline, "_IS_SUPPORTED", supported)
    monkeypatch.setattr(pipeline, "Statement", None)
    policy_in_force()
    run_in("queued")

    run_until_idle(max_tasks=1)

    assert Run.objects.get().status == "completed"


def test_a_wake_up_is_sent_without_the_calls_of_libpq(monkeypatch):
    monkeypatch.setattr(wakeups, "_LIBPQ_CALLS", ("no_such_call",))
    monkeypatch.setattr(wakeups._Line, "_finish", None)
    with connect() as ear:
        (channel,) = ear.execute(statement("wakeup_channel")).fetchone()
        ear.execute(sql.SQL("LISTEN {}").format(sql.Identifier(channel)))
        line = wakeups._Line("default")
        line.begin()
        line.send()
        line.close()

        assert list(ear.notifies(timeout=LONGEST_WAIT_SECONDS, stop_after=1))


@pytest.mark.parametrize(
    "state", [{}, {"run_on_commit": [print], "savepoint_ids": []}], ids=["gone", "changed"]
)
def test_commit_hooks_of_another_shape_are_not_merged(state):
    assert internals.last_commit_hook(SimpleNamespace(**state)) == (None, False)


def test_a_pool_is_closed_by_the_public_method_when_the_registry_is_gone():
    closed = []

    internals.discard_pool(SimpleNamespace(close_pool=lambda: closed.append(True)))

    assert closed
