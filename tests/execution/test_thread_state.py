"""Nothing of one task reaches the next, whatever the settings of its connections."""

from __future__ import annotations

import os
import sys
import threading
import time
from contextlib import contextmanager, suppress
from types import SimpleNamespace
from unittest.mock import patch
from weakref import WeakKeyDictionary

import pytest
from django.core.cache import caches
from django.db import connections, transaction
from django.db.backends.signals import connection_created
from django.utils import timezone, translation
from django_multitenant.utils import get_current_tenant, set_current_tenant

from tenantfair.backend import TenantFairBackend
from tenantfair.compat import signals
from tenantfair.execution import AttemptEnded, execute
from tenantfair.execution.connections.task import TaskSessions
from tenantfair.models import Run
from tenantfair.runs import Released, Retry, Yielded
from tenantfair.tenants import current_tenant
from tests.execution.steps import async_step, lease_for, one_slot, step
from tests.support.worker_parts import until

ALIAS = "tasks"
POOL = {"min_size": 1, "max_size": 1, "timeout": 10}
KEEPING = {
    "while busy": {"CONN_MAX_AGE": 0},
    "for ever": {"CONN_MAX_AGE": None},
    "for a while": {"CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": True},
    "pool": {"OPTIONS": {"pool": POOL}},
}
SETTINGS = {"never": {"CONN_MAX_AGE": 0}, **KEEPING}
SESSION = """
    SELECT current_user, session_user, current_setting('search_path'), current_setting('TimeZone'),
           current_setting('default_transaction_read_only'), nullif(current_setting('app.tenant', true), ''),
           to_regclass('pg_temp.scratch')::text, (SELECT count(*) FROM pg_listening_channels()),
           (SELECT count(*) FROM pg_prepared_statements), (SELECT count(*) FROM pg_cursors),
           (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())
"""
LEAVE_STATE = """
    CREATE TEMP TABLE scratch (); SET search_path = acme; SET TIME ZONE 'Asia/Tokyo'; SET app.tenant = 'acme';
    LISTEN acme; PREPARE mine AS SELECT 1; DECLARE held CURSOR WITH HOLD FOR SELECT 1;
    SELECT pg_advisory_lock(21); SET ROLE pg_monitor; SET default_transaction_read_only = on
"""


def sql(text, alias=ALIAS):
    with connections[alias].cursor() as cursor:
        cursor.execute(text)
        return list(cursor.fetchone()) if cursor.description else None


def pid():
    return sql("SELECT pg_backend_pid()")[0]


@pytest.fixture
def configure(django_db_setup, django_db_blocker):
    """Add a second alias of the test database, with the given settings."""

    def add(**changes):
        default = connections.settings["default"]
        options = {} if "ENGINE" in changes else default["OPTIONS"] | changes.get("OPTIONS", {})
        connections.settings[ALIAS] = default | changes | {"OPTIONS": options}

    with django_db_blocker.unblock():
        sql("CREATE TABLE written ()", "default")
        yield add
        if ALIAS in connections.settings:
            getattr(connections.create_connection(ALIAS), "close_pool", lambda: None)()
            del connections.settings[ALIAS]
        sql("DROP TABLE written", "default")


@pytest.fixture(params=[step, async_step], ids=["sync", "async"])
def slot(request, configure):
    with one_slot(request.param) as slot:
        yield slot


@pytest.mark.parametrize("age", [0, None])
def test_a_session_is_neither_taken_nor_kept_under_a_tasks_own_pg_variables(slot, configure, settings, age):
    settings.TENANTFAIR = settings.TENANTFAIR | {"KEEP_CONNECTIONS": True}
    configure(CONN_MAX_AGE=age)

    def look(schema=None):
        with patch.dict(os.environ, {"PGOPTIONS": f"-c search_path={schema}"} if schema else {}):
            return sql("SELECT current_setting('search_path'), pg_backend_pid()")

    path, kept = slot.run(look)
    seen = [slot.run(lambda name=name: look(name)) for name in ("acme", "globex", "globex", None, None)]

    assert [each[0] for each in seen] == ["acme", "globex", "globex", path, path]
    assert seen[1] != seen[2]
    assert seen[3] == seen[4] != [path, kept]


@pytest.mark.parametrize("name", SETTINGS)
class TestConnections:
    @pytest.fixture(autouse=True)
    def configured(self, configure, name, settings):
        settings.TENANTFAIR = settings.TENANTFAIR | {"KEEP_CONNECTIONS": name != "never"}
        configure(**SETTINGS[name])

    @pytest.mark.parametrize("tenant_id", ["acme", "globex"])
    def test_a_session_is_in_the_state_of_a_new_one(self, slot, name, tenant_id):
        new, first = slot.run(lambda: [sql(SESSION), pid()])
        assert slot.run(lambda: sql(LEAVE_STATE) or sql(SESSION)) != new

        state, last = slot.run(lambda: [sql(SESSION), pid()], tenant_id)

        assert state == new
        assert (last == first) == (name in KEEPING)

    def test_so_it_is_after_a_task_that_closed_its_connection(self, slot):
        new = slot.run(lambda: sql(SESSION))
        slot.run(lambda: sql(LEAVE_STATE) or connections[ALIAS].close())

        assert slot.run(lambda: sql(SESSION)) == new

    def test_a_lock_is_free_without_a_next_task(self, slot):
        slot.run(lambda: sql("SELECT 1 FROM pg_advisory_lock(22)"))

        until(lambda: sql("SELECT pg_try_advisory_xact_lock(22)", "default")[0], "the lock is free")

    @pytest.mark.parametrize("connects", [True, False])
    def test_the_connection_object_is_new(self, slot, connects):
        def mark():
            if connects:
                pid()
                connections[ALIAS].connection.read_only = True
            connections[ALIAS].tenant = "acme"
            connections[ALIAS].execute_wrappers.append(lambda *_: 1 / 0)

        def look():
            with transaction.atomic(using=ALIAS):
                return [hasattr(connections[ALIAS], "tenant"), *sql("SHOW transaction_read_only")]

        slot.run(pid)
        slot.run(mark)

        assert slot.run(look) == [False, "off"]

    def test_what_the_project_sets_on_new_connections_is_set(self, slot, name):
        def receiver(connection, **_):
            connection.cursor().execute("SET work_mem = '21MB'")

        connections.settings[ALIAS]["TIME_ZONE"] = "Europe/Oslo"
        role = connections.settings[ALIAS]["USER"]
        if name != "pool":  # Django's pool never gets a connection with assume_role
            role = connections.settings[ALIAS]["OPTIONS"]["assume_role"] = "pg_monitor"
        query = "SELECT current_setting('work_mem'), current_setting('TimeZone'), current_user"
        connection_created.connect(receiver)
        try:
            seen = [slot.run(lambda: sql(query)) for _ in range(2)]
        finally:
            connection_created.disconnect(receiver)

        assert seen == [["21MB", "Europe/Oslo", role]] * 2

    def test_each_task_has_the_default_role_of_its_login(self, slot, request):
        sql("CREATE ROLE tf_shop LOGIN PASSWORD 'shop' IN ROLE pg_monitor", "default")
        request.addfinalizer(lambda: sql("DROP ROLE tf_shop", "default"))
        sql("ALTER ROLE tf_shop SET role = pg_monitor", "default")
        connections.settings[ALIAS] |= {"USER": "tf_shop", "PASSWORD": "shop"}

        assert [slot.run(lambda: sql("SELECT current_user")) for _ in range(3)] == [["pg_monitor"]] * 3

    def test_a_session_serves_no_other_user(self, slot, request, name):
        sql("CREATE ROLE tf_other LOGIN PASSWORD 'other'", "default")
        request.addfinalizer(lambda: sql("DROP ROLE tf_other", "default"))
        connections.settings[ALIAS] |= {"PASSWORD": connections.settings[ALIAS]["PASSWORD"] or "other"}
        first = slot.run(lambda: sql("SELECT session_user"))

        connections.settings[ALIAS] |= {"USER": "tf_other"}

        # Django's pool keeps the user with which it was made.
        assert slot.run(lambda: sql("SELECT session_user")) == (first if name == "pool" else ["tf_other"])

    def test_a_seed_does_not_decide_the_next_tasks_random_numbers(self, slot):
        seeded = slot.run(lambda: sql("SELECT setseed(0.5)") and sql("SELECT random()"))
        slot.run(lambda: sql("SELECT setseed(0.5)"))

        drawn = [slot.run(lambda: sql("SELECT random()"))[0] for _ in range(2)]

        assert len({*seeded, *drawn}) == 3

    def test_nor_does_a_task_get_the_last_ones_user_or_sequence_value(self, slot, request):
        sql("CREATE SEQUENCE drawn", "default")
        request.addfinalizer(lambda: sql("DROP SEQUENCE drawn", "default"))
        new = slot.run(lambda: sql(SESSION))
        slot.run(lambda: sql("SELECT nextval('drawn')") and sql("SET SESSION AUTHORIZATION pg_monitor"))

        assert slot.run(lambda: sql(SESSION)) == new
        assert "not yet defined" in slot.outcome(lambda: sql("SELECT lastval()")).error["traceback"]

    def test_statements_that_the_driver_prepares_keep_working(self, slot):
        connections.settings[ALIAS]["OPTIONS"] |= {"server_side_binding": True, "prepare_threshold": 0}

        assert [slot.run(lambda: sql("SELECT 1") + sql("SELECT 1")) for _ in range(3)] == [[1, 1]] * 3

    def test_an_abandoned_cursor_does_not_break_a_later_transaction(self, slot):
        left = []

        def abandon():
            left.append(connections[ALIAS].chunked_cursor())
            left[0].execute("SELECT 1")

        def collect():
            with transaction.atomic(using=ALIAS):
                with suppress(Exception):
                    left.pop().close()
                return sql("SELECT 1")

        slot.run(abandon)

        assert slot.run(collect) == [1]

    @pytest.mark.parametrize(
        "begin",
        [
            lambda: transaction.atomic(using=ALIAS).__enter__(),
            lambda: [transaction.atomic(using=ALIAS).__enter__() for _ in range(2)],
            lambda: transaction.set_autocommit(False, using=ALIAS),
            lambda: sql("BEGIN"),
        ],
        ids=["atomic", "nested", "manual", "plain"],
    )
    def test_a_transaction_left_open_is_a_failed_attempt_that_says_why(self, slot, begin):
        def leave_open():
            begin()
            sql("INSERT INTO written DEFAULT VALUES")

        outcome = slot.outcome(leave_open)

        assert isinstance(outcome, Retry)
        assert outcome.error["exception_class_path"] == "tenantfair.exceptions.TransactionLeftOpen"
        assert "transaction open on 'tasks'" in outcome.error["traceback"]
        slot.run(lambda: sql("INSERT INTO written DEFAULT VALUES"))
        assert sql("SELECT count(*) FROM written", "default") == [1]


class TestPersistence:
    def test_a_session_that_the_server_has_ended_is_replaced(self, configure, slot):
        configure(CONN_MAX_AGE=600)
        first = slot.run(pid)
        sql(f"SELECT pg_terminate_backend({first}, 10000)", "default")

        assert slot.run(pid) != first

    def test_the_maximum_age_counts_from_the_start_of_the_session(self, configure, slot, monkeypatch):
        configure(CONN_MAX_AGE=600)
        ages = [slot.run(lambda: [pid(), connections[ALIAS].close_at]) for _ in range(2)]
        later = SimpleNamespace(monotonic=lambda: time.monotonic() + 601)
        monkeypatch.setattr("tenantfair.execution.connections.reuse.time", later)

        assert ages[0] == ages[1]
        assert slot.run(pid) != ages[0][0]

    def test_a_task_that_changes_the_settings_gets_the_database_it_names(self, configure, slot):
        def switch():
            connections[ALIAS].settings_dict["NAME"] = "postgres"
            return sql("SELECT current_database()")

        configure(CONN_MAX_AGE=None)
        slot.run(pid)

        assert slot.run(switch) == ["postgres"]

    def test_an_alias_that_a_task_adds_and_removes_leaves_no_connection(self, configure, slot):
        def through_an_alias(name):
            configure(NAME=name, CONN_MAX_AGE=None)
            try:
                return sql("SELECT current_database()")
            finally:
                del connections.settings[ALIAS]

        slot.run(lambda: through_an_alias(connections.settings["default"]["NAME"]))

        assert slot.run(lambda: through_an_alias("postgres")) == ["postgres"]

    def test_an_unused_connection_of_a_removed_alias_does_not_reach_the_next_task(self, configure, slot):
        def leave_unused():
            configure()
            assert connections[ALIAS].connection is None
            del connections.settings[ALIAS]

        slot.run(leave_unused)

        assert slot.run(lambda: configure(NAME="postgres") or sql("SELECT current_database()")) == [
            "postgres"
        ]

    def test_a_connection_keeps_its_database_when_another_task_defines_the_alias(self, configure, slot):
        def query_later():
            configure(NAME="postgres")
            assert connections[ALIAS].connection is None
            configure()  # as the task of another tenant does in its thread
            return sql("SELECT current_database()")

        assert slot.run(query_later) == ["postgres"]

    def test_so_does_a_connection_that_the_backends_context_has_made(self, configure, slot, monkeypatch):
        @contextmanager
        def attempt_context(backend, tenant_id):
            configure(NAME="postgres")
            assert connections[ALIAS].connection is None
            yield

        def query_later():
            configure()  # as the context of another tenant does in its thread
            return sql("SELECT current_database()")

        monkeypatch.setattr(TenantFairBackend, "attempt_context", attempt_context)

        assert slot.run(query_later) == ["postgres"]

    def test_a_task_that_deletes_its_connection_gets_its_new_definition(self, configure, slot):
        def define_anew():
            configure()
            connections[ALIAS].close()
            configure(NAME="postgres")
            del connections[ALIAS]
            return sql("SELECT current_database()")

        assert slot.run(define_anew) == ["postgres"]

    @pytest.mark.parametrize("is_used_by_worker", [False, True])
    def test_a_task_keeps_its_own_definition_of_default(self, slot, monkeypatch, is_used_by_worker):
        def define_and_query_later():
            default = connections.settings["default"]
            with monkeypatch.context() as patched:
                patched.setitem(connections.settings, "default", default | {"NAME": "postgres"})
                assert connections["default"].connection is None
                patched.setitem(connections.settings, "default", default)  # as another tenant's task does
                return sql("SELECT current_database()", "default")

        def open_and_use(sessions, open=TaskSessions.open):
            open(sessions)
            assert connections["default"].connection is None

        if is_used_by_worker:
            monkeypatch.setattr(TaskSessions, "open", open_and_use)

        assert slot.run(define_and_query_later) == ["postgres"]

    def test_aliases_that_other_tasks_add_meanwhile_fail_no_task(self, configure, slot, monkeypatch):
        class Alias(str):
            """Adds an alias whenever Django looks for this one's connection, as another thread may."""

            def __hash__(self):
                if is_armed:
                    added.append(name := f"added_{len(added)}")
                    connections.settings[name] = connections.settings["default"]
                return super().__hash__()

        configure()
        added, is_armed = [], False
        monkeypatch.setitem(connections.settings, Alias("other"), connections.settings["default"])
        is_armed = True
        try:
            assert slot.run(lambda: sql("SELECT 7")) == [7]
        finally:
            is_armed = False
            for name in added:
                del connections.settings[name]
        assert added

    def test_a_session_of_another_vendor_is_closed(self, configure, slot, tmp_path):
        configure(ENGINE="django.db.backends.sqlite3", NAME=tmp_path / "db", CONN_MAX_AGE=None)
        slot.run(lambda: sql("CREATE TEMP TABLE scratch (a)"))

        assert slot.run(lambda: sql("SELECT count(*) FROM sqlite_temp_master")) == [0]
        assert isinstance(slot.outcome(lambda: sql("BEGIN")), Retry)

    def test_with_autocommit_off_only_uncommitted_writes_fail(self, configure, slot):
        configure(AUTOCOMMIT=False, CONN_MAX_AGE=None)

        assert slot.run(lambda: sql("SELECT 1")) == [1]
        assert isinstance(slot.outcome(lambda: sql("INSERT INTO written DEFAULT VALUES")), Retry)


@pytest.mark.django_db
class TestInATestsTransaction:
    def test_only_the_tasks_own_block_is_rolled_back(self):
        def leave_open():
            transaction.atomic().__enter__()
            Run.objects.all().delete()

        Run.objects.create(task_path="kept", status="completed", finished_at=timezone.now())

        assert "TransactionLeftOpen" in execute(lease_for(leave_open)).error["traceback"]
        assert Run.objects.count() == 1

    @pytest.mark.parametrize(("yields", "shown"), [(True, "TransactionLeftOpen"), (False, "KeyError")])
    def test_a_yield_fails_too_and_an_error_stays_the_tasks_own(self, yields, shown):
        def leave_open():
            transaction.atomic().__enter__()
            raise AttemptEnded(Yielded(lease)) if yields else KeyError

        lease = lease_for(leave_open)

        assert execute(lease).error["exception_class_path"].endswith(shown)


class TestThreads:
    @pytest.mark.parametrize("tenants", [("acme", "globex"), ("acme", None), (None, "acme"), (None, None)])
    def test_thread_locals_do_not_cross_tenants(self, slot, tenants):
        assert slot.run(lambda: set_current_tenant("first") or get_current_tenant(), tenants[0]) == "first"

        assert slot.run(get_current_tenant, tenants[1]) is None

    def test_nor_does_a_thread_local_that_a_task_creates_or_one_that_the_same_tenant_used_earlier(self, slot):
        made = []
        slot.run(list, "first")
        slot.run(lambda: made.append(threading.local()) or setattr(made[0], "tenant", "acme"))
        slot.run(list)

        assert slot.run(lambda: vars(made[0]), "globex") == {}

    def test_nor_does_a_weak_dictionary_keyed_by_the_thread(self, slot):
        store = WeakKeyDictionary()
        slot.run(lambda: store.update({threading.current_thread(): "acme"}))

        assert slot.run(lambda: store.get(threading.current_thread()), "globex") is None

    def test_nor_does_an_attribute_of_the_thread(self, slot):
        slot.run(lambda: setattr(threading.current_thread(), "tenant", "acme"))

        assert not slot.run(lambda: hasattr(threading.current_thread(), "tenant"), "globex")

    @pytest.mark.skipif(sys.version_info < (3, 13), reason="older interpreters replace the thread every time")
    def test_a_thread_without_such_state_serves_every_tenant(self, configure):
        configure(CONN_MAX_AGE=None)
        with one_slot() as slot:
            seen = {slot.run(lambda: pid() and threading.get_native_id(), str(n)) for n in range(10)}

        assert len(seen) <= 2

    def test_where_thread_locals_cannot_be_counted_the_thread_is_replaced(self, monkeypatch):
        monkeypatch.setattr("tenantfair.execution.thread_state._sentinel_of", lambda probe: None)
        with one_slot() as slot:
            assert len({slot.run(threading.get_native_id, str(number)) for number in range(3)}) == 3

    def test_language_and_time_zone_are_the_defaults(self, slot):
        slot.run(lambda: [translation.activate("de"), timezone.activate("Asia/Tokyo")])

        seen = slot.run(lambda: [translation.get_language(), timezone.get_current_timezone_name()])

        assert seen == ["en-us", "UTC"]

    def test_replaced_threads_end(self, slot):
        threads = []
        for number in range(20):
            slot.run(lambda: threads.append(threading.current_thread()) or get_current_tenant(), str(number))

        until(lambda: not any(thread.is_alive() for thread in threads[:-1]), "the earlier threads end")

    def test_without_a_new_thread_the_run_is_given_back(self, monkeypatch):
        def refuse(self):
            raise RuntimeError("can't start new thread")

        with one_slot() as slot:
            slot.run(lambda: set_current_tenant("first"))
            with monkeypatch.context() as patch:
                patch.setattr(threading.Thread, "start", refuse)
                outcome = slot.outcome(get_current_tenant, "globex")

            assert outcome == Released(outcome.lease, started=False)
            assert slot.run(get_current_tenant, "globex") is None

    def test_cache_backends_are_shared_and_told_of_each_end(self, slot, monkeypatch):
        used, closed = [], []
        monkeypatch.setattr(type(caches["default"]), "close", lambda self: closed.extend([self]))

        for tenant_id in ("acme", "acme", "globex"):
            slot.run(lambda: used.append(caches["default"]), tenant_id)

        assert used == closed == [used[0]] * 3


@pytest.mark.parametrize("function", [lambda: None, lambda: 1 / 0], ids=["completes", "fails"])
def test_receivers_of_the_frameworks_signals_see_the_runs_tenant(function):
    seen = []

    def receiver(**_):
        seen.append(current_tenant())

    for signal in (signals.task_started, signals.task_finished):
        signal.connect(receiver)
    try:
        execute(lease_for(function))
    finally:
        for signal in (signals.task_started, signals.task_finished):
            signal.disconnect(receiver)

    assert seen == ["acme", "acme"]
