"""The connections of an attempt's other threads end with it, but never in the middle of another's work."""

from __future__ import annotations

import queue
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress

import pytest
from django.db import Error, connections, transaction

from tenantfair.execution.leftovers import threads
from tests.execution.leftovers.rig import wait
from tests.execution.test_thread_state import ALIAS, configure, pid, sql  # noqa: F401
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import until

POOL_SIZE = 12
SETTINGS = {
    "plain": {"CONN_MAX_AGE": None, "OPTIONS": {}},
    "pool": {"OPTIONS": {"pool": {"min_size": 0, "max_size": POOL_SIZE, "timeout": 10}}},
}
WRITE = "INSERT INTO written DEFAULT VALUES"


@pytest.fixture(params=SETTINGS, autouse=True)
def _configured(request, configure, monkeypatch):  # noqa: F811
    changes = SETTINGS[request.param]
    configure(**changes | {"OPTIONS": changes["OPTIONS"] | {"application_name": "others"}})
    monkeypatch.setattr(threads, "_SWEEP_SECONDS", 0.02)
    monkeypatch.setattr(threads, "_IDLE_SECONDS", 0)
    monkeypatch.setattr(threads, "_GRACE_SECONDS", 0)


def count(condition):
    return sql(
        "SELECT count(*) FROM pg_stat_activity"
        f" WHERE datname = current_database() AND application_name = 'others' {condition}",
        "default",
    )[0]


def taken():
    """Return how many sessions are open and not back in the pool."""
    pool = connections.create_connection(ALIAS).pool
    if pool is None:
        return count("")
    stats = pool.get_stats()
    return stats["pool_size"] - stats["pool_available"]


def written():
    return sql("SELECT count(*) FROM written", "default")[0]


class OwnQueue:
    """A shared thread as a project may write one. Its first user starts it."""

    def __init__(self) -> None:
        self._jobs = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._serve, daemon=True)

    def submit(self, job):
        if self._thread.ident is None:
            self._thread.start()
        self._jobs.put((future := Future(), job))
        return future

    def _serve(self):
        for future, job in iter(self._jobs.get, None):
            try:
                future.set_result(job())
            except Exception as error:
                future.set_exception(error)

    def shutdown(self):
        self._jobs.put(None)
        self._thread.join(LONGEST_WAIT_SECONDS)


KINDS = {"own queue": OwnQueue, "executor": lambda: ThreadPoolExecutor(1)}


@pytest.fixture(params=KINDS)
def shared(request):
    shared = KINDS[request.param]()
    yield shared
    shared.shutdown()


def leave_open():
    transaction.atomic(using=ALIAS).__enter__()
    sql(WRITE)


def test_threads_that_are_joined_leave_no_connection(attempts, monkeypatch):
    monkeypatch.setattr(threads, "sweep", lambda: None)
    # Otherwise the garbage collector would close some of them.
    kept = []

    def query_in_a_thread():
        thread = threading.Thread(target=lambda: kept.append((connections[ALIAS], pid())))
        thread.start()
        thread.join()

    for _ in range(POOL_SIZE + 1):
        attempts.run(query_in_a_thread)

    assert [connection.connection for connection, _ in kept] == [None] * (POOL_SIZE + 1)
    until(lambda: taken() == 0, "all are closed")


def test_a_thread_that_outlives_its_attempt_loses_its_connection_and_connects_again(attempts, shared):
    for _ in range(2):
        attempts.run(lambda: shared.submit(pid).result())

        until(lambda: taken() == 0, "it is closed")


def test_sleeping_threads_do_not_pile_up_connections_beside_a_long_attempt(attempts, monkeypatch):
    monkeypatch.setattr(threads, "_MOST_IDLE", 2)
    has_begun, over = threading.Event(), threading.Event()
    sleepers = [OwnQueue() for _ in range(5)]
    attempts.start(lambda: has_begun.set() or wait(over))
    wait(has_begun)

    for sleeper in sleepers:
        attempts.run(lambda sleeper=sleeper: sleeper.submit(pid).result())

    until(lambda: taken() == 2, "only the newest are open")
    over.set()
    attempts.result()
    until(lambda: taken() == 0, "all are closed")
    for sleeper in sleepers:
        sleeper.shutdown()


@pytest.mark.parametrize(
    "block", [lambda: transaction.atomic(using=ALIAS), suppress], ids=["atomic", "plain"]
)
def test_a_shared_thread_keeps_its_connection_during_another_attempts_work(attempts, shared, block):
    has_thread, is_at_work, go_on = (threading.Event() for _ in range(3))

    def first():
        shared.submit(pid).result()
        has_thread.set()
        wait(is_at_work)

    def work():
        with block():
            before = pid()
            is_at_work.set()
            wait(go_on)
            sql(WRITE)
            return pid() == before

    attempts.start(first)
    wait(has_thread)
    attempts.start(lambda: shared.submit(work).result(), tenant_id="globex")
    attempts.result()
    threads.sweep()
    go_on.set()

    assert attempts.result() is True
    assert written() == 1


def test_a_transaction_left_open_is_rolled_back(attempts, shared, caplog):
    attempts.run(lambda: shared.submit(leave_open).result())

    until(lambda: taken() == count("AND state <> 'idle'") == 0, "it is closed")
    assert written() == 0
    assert "transaction_left_open" in [getattr(record, "event", None) for record in caplog.records]


@pytest.mark.parametrize("closes", [False, True])
def test_a_thread_learns_that_its_transaction_was_cut_before_it_connects_again(attempts, closes):
    shared = OwnQueue()
    attempts.run(lambda: shared.submit(lambda: sql("BEGIN") or sql(WRITE)).result())
    until(lambda: count("AND state <> 'idle'") == 0, "it is closed")

    if not closes:
        assert isinstance(shared.submit(lambda: sql(WRITE)).exception(), Error)

    shared.submit(lambda: (closes and connections[ALIAS].close()) or sql(WRITE)).result()
    shared.shutdown()
    assert written() == 1


def test_a_transaction_that_a_running_attempt_waits_for_is_not_kept_for_ever(attempts, monkeypatch):
    shared, has_begun, is_locked = OwnQueue(), threading.Event(), threading.Event()
    lock = "SELECT 1 FROM pg_advisory_xact_lock(31)"
    attempts.start(lambda: has_begun.set() or wait(is_locked) or sql(lock), tenant_id="globex")
    wait(has_begun)
    attempts.run(lambda: shared.submit(lambda: leave_open() or sql(lock)).result())
    is_locked.set()

    monkeypatch.setattr(threads, "_LONGEST_SECONDS", 0)

    assert attempts.result() == [1]
    shared.shutdown()


@pytest.mark.parametrize("is_swept", [False, True])
def test_a_job_never_runs_in_the_transaction_of_another_attempt(attempts, monkeypatch, is_swept):
    monkeypatch.setattr(threads, "_GRACE_SECONDS", 0 if is_swept else 600)
    with ThreadPoolExecutor(1) as pool:
        attempts.run(lambda: pool.submit(leave_open).result())
        until(
            lambda: count("AND state <> 'idle'") == (0 if is_swept else 1), "the transaction is as expected"
        )

        attempts.run(lambda: pool.submit(sql, WRITE).result(), tenant_id="globex")

        assert written() == 1


@pytest.mark.slow
def test_a_stop_ends_the_query_of_a_job_and_its_thread_serves_on(attempts):
    shared = ThreadPoolExecutor(1)
    held = attempts.start(lambda: shared.submit(lambda: sql("SELECT pg_sleep(90)")).result())
    until(lambda: count("AND wait_event = 'PgSleep'"), "the query runs")

    attempts.stop(held)

    until(lambda: not count("AND wait_event = 'PgSleep'"), "the query has ended")
    assert attempts.run(lambda: shared.submit(lambda: sql("SELECT 1")).result()) == [1]
    shared.shutdown()


def test_a_connection_of_the_hosts_own_job_is_left_alone(attempts):
    with ThreadPoolExecutor(1) as pool:
        before = pool.submit(pid).result()
        attempts.run(lambda: pool.submit(int).result())
        threads.sweep()

        assert pool.submit(pid).result() == before
        pool.submit(connections.close_all).result()
