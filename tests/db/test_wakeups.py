"""A wake-up goes out on the caller's connection. It waits for no lock for long, and harms no caller."""

from contextlib import contextmanager
from types import SimpleNamespace

import psycopg
import pytest
from asgiref.sync import async_to_sync
from django.db import close_old_connections, connection, transaction

from tenantfair import runs
from tenantfair.backend import for_tenant
from tenantfair.db import wakeups
from tenantfair.models import Run
from tests.support import tasks
from tests.support.db.domains import scratch_domain
from tests.support.db.notifications import Ear
from tests.support.db.rows import connect
from tests.support.factories import policy_in_force

pytestmark = pytest.mark.django_db(transaction=True)

LOCKED = "PERFORM pg_advisory_xact_lock(22)"
FULL = "RAISE program_limit_exceeded"


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    policy_in_force()
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(wakeups, "time", clock)
    return clock


@pytest.fixture
def ear():
    with connect() as session:
        yield Ear(session)


def enqueue():
    runs.enqueue(tasks.add, args=[1], tenant_id="acme")


def value(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


@contextmanager
def notifying(trouble):
    """Let this thread's session run `trouble` before it notifies. Advisory lock 22 is held in the block."""
    connection.ensure_connection()
    with connect() as other:
        other.execute(
            "CREATE FUNCTION public.pg_notify(text, text) RETURNS void LANGUAGE plpgsql"
            f" AS $$BEGIN {trouble}; PERFORM pg_catalog.pg_notify($1, $2); END$$"
        )
        other.execute("SELECT pg_advisory_lock(22)")
        connection.connection.execute("SET search_path = public, pg_catalog")
        try:
            yield
        finally:
            other.execute("DROP FUNCTION public.pg_notify")


@pytest.fixture(autouse=True)
def own_session():
    yield
    connection.close()


def test_a_process_sends_one_wake_up_in_10_ms(ear, clock):
    heard = []
    for clock.now in (0, 0.009, 0.01, 0.019):
        enqueue()
        heard.append(len(ear.heard()))

    assert heard == [1, 0, 1, 0]


@pytest.mark.slow
def test_a_wake_up_of_another_database_silences_none(ear):
    with scratch_domain("neighbour") as neighbour:
        wakeups.request(neighbour)
        enqueue()

    assert ear.heard() == [""]


def test_a_wake_up_needs_no_connection_counts_as_no_query_and_leaves_no_setting(
    ear, monkeypatch, django_assert_num_queries
):
    settings = "SELECT current_setting('lock_timeout') || current_setting('synchronous_commit')"
    before = value(settings)
    with monkeypatch.context() as patch, django_assert_num_queries(0):
        patch.setattr(psycopg, "connect", None)
        wakeups.request()

    assert (ear.heard(), value(settings)) == ([""], before)


def test_an_async_caller_notifies(ear):
    async_to_sync(for_tenant(tasks.add, "acme").aenqueue)(1)

    assert ear.heard() == [""]


def test_a_hook_that_a_test_case_calls_sends_nothing_in_its_transaction(
    ear, django_capture_on_commit_callbacks
):
    with transaction.atomic():
        with django_capture_on_commit_callbacks(execute=True):
            enqueue()
        assert value("SHOW lock_timeout") == "0"
        transaction.set_rollback(True)
    enqueue()

    assert ear.heard() == [""]


def test_without_autocommit_a_block_notifies_once_that_is_on_again(ear):
    transaction.set_autocommit(False)
    with transaction.atomic():
        enqueue()
    transaction.commit()
    transaction.set_autocommit(True)

    assert ear.heard() == [""]


def test_a_hook_begins_no_transaction_in_a_block_that_has_sent_nothing(django_capture_on_commit_callbacks):
    with transaction.atomic():
        with django_capture_on_commit_callbacks(execute=True):
            wakeups.request()

        assert value("SHOW lock_timeout") == "0"


def test_a_pipeline_of_the_caller_is_left_alone(caplog):
    connection.ensure_connection()
    with connection.connection.pipeline():
        wakeups.request()
        assert value("SELECT 1") == 1

    assert (caplog.records, wakeups._silent_until) == ([], {})


def test_an_earlier_hook_may_close_the_connection(caplog):
    with transaction.atomic():
        transaction.on_commit(connection.close)
        enqueue()

    assert (caplog.records, connection.connection) == ([], None)


@pytest.mark.parametrize("trouble", [FULL, LOCKED], ids=["full", "locked"])
def test_a_wake_up_that_cannot_be_sent_harms_no_enqueue(trouble, ear, clock, caplog):
    caplog.set_level("DEBUG", "tenantfair.wakeups")
    with notifying(trouble):
        for clock.now in (0, 0.99, 1):
            enqueue()
        assert Run.objects.count() == 3

    assert [record.event for record in caplog.records] == ["wakeup_failed"] * 2
    assert ear.heard() == []


def test_a_connection_that_a_wake_up_finds_lost_is_not_kept_for_the_next_request():
    with notifying("PERFORM pg_terminate_backend(pg_backend_pid())"):
        connection.close_at = None
        enqueue()
    close_old_connections()

    assert Run.objects.count() == 1


def test_the_callers_own_notifications_are_kept(ear):
    connection.ensure_connection()
    session, heard = connection.connection, []
    session.add_notify_handler(heard.append)
    session.execute(f"LISTEN {ear.channel}")

    wakeups.request()

    assert [notification.channel for notification in heard] == [ear.channel]
