"""No task of a worker times out waiting for Django's connection pool, however the pool is configured."""

from __future__ import annotations

import copy
import math
import threading
import time
from contextlib import closing
from types import SimpleNamespace

import psycopg
import pytest
from django.db import OperationalError, connections

from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.db import internals
from tenantfair.exceptions import TaskTimeout
from tenantfair.execution.connections import pools, waiting
from tenantfair.execution.control import CallControl
from tenantfair.models import Run
from tenantfair.runs import Retry
from tenantfair.worker import Worker
from tests.execution.leftovers.rig import Attempts, wait
from tests.execution.steps import one_slot
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import policy_in_force, run_in
from tests.support.worker_parts import run_until_idle, running, until

pytestmark = pytest.mark.django_db(transaction=True)

THREADS = 6
BARRIERS: list[threading.Barrier] = []


@task
def meet_connected(alias: str) -> int:
    """Hold a connection until as many tasks do as the test expects, and return the pool's maximum."""
    connections[alias].ensure_connection()
    BARRIERS[-1].wait(LONGEST_WAIT_SECONDS)
    return connections[alias].pool.max_size


class SlowConnection(psycopg.Connection):
    """Stands for a distant server. Five of these take longer to open than the tests' pool timeout."""

    @classmethod
    def connect(cls, *args, **kwargs):
        time.sleep(0.4)  # the latency under test; nothing waits for it to order threads
        return super().connect(*args, **kwargs)


@pytest.fixture
def pooled(monkeypatch, settings):
    """Return a function that gives the tasks' connections to an alias a pool, and returns its options."""
    settings.TENANTFAIR = settings.TENANTFAIR | {"SHARE": "starts"}  # one tenant's tasks fill all threads
    policy_in_force()
    default, aliases = connections.settings["default"], []
    monkeypatch.setattr(type(connections["default"]), "_connection_pools", {})
    # Django's test case refuses connections to aliases that it does not know.
    monkeypatch.setattr(type(connections["default"]), "ensure_connection", _ensure_connection)

    def configure(pool, alias="default", **changes):
        options = default["OPTIONS"] | {"pool": pool}
        monkeypatch.setitem(connections.settings, alias, default | {"OPTIONS": options} | changes)
        aliases.append(alias)
        return options

    yield configure
    for alias in aliases:
        internals.discard_pool(connections[alias])
        if alias != "default":
            del connections[alias]


def _ensure_connection(connection):
    if connection.connection is None:
        with connection.wrap_database_errors:
            connection.connect()


def queue_meetings(count, *, at_once, alias="default"):
    BARRIERS.append(threading.Barrier(at_once))
    for _ in range(count):
        run_in("queued", task_path=meet_connected.module_path, args=[alias], retry_limit=0)


def outcomes():
    return {(run.status, run.failures, len(run.worker_ids)) for run in Run.objects.all()}


def wait_for_the_runs():
    until(lambda: not Run.objects.filter(finished_at=None).exists(), "all runs end")


@pytest.mark.parametrize("alias", ["default", "other"])
@pytest.mark.parametrize("pool", [True, {"max_idle": 60}, {"max_size": None}], ids=str)
def test_a_pool_without_a_stated_size_grows_to_the_concurrency(pooled, pool, alias, caplog):
    options = pooled(pool, alias)
    stated = copy.deepcopy(options)
    queue_meetings(THREADS, at_once=THREADS, alias=alias)

    assert run_until_idle(concurrency=THREADS) == 0

    assert outcomes() == {("completed", 0, 1)}
    assert "settings_doubtful" not in [getattr(record, "event", None) for record in caplog.records]
    assert options == stated
    assert connections.create_connection(alias).pool.max_size == 4


@pytest.mark.parametrize("alias", ["default", "other"])
@pytest.mark.parametrize(
    "pool", [{"min_size": 2}, {"min_size": 2, "max_size": None}, {"min_size": 1, "max_size": 2}], ids=str
)
def test_a_stated_size_that_is_too_small_limits_the_tasks_at_once(pooled, pool, alias, caplog):
    pooled(pool, alias)
    queue_meetings(THREADS, at_once=2, alias=alias)
    worker = Worker(concurrency=THREADS, until_idle=True, listen=False, interval=0.05)

    assert worker.run() == 0

    assert worker.config.concurrency == (2 if alias == "default" else THREADS)
    assert outcomes() == {("completed", 0, 1)}
    assert set(Run.objects.values_list("result", flat=True)) == {2}
    (warning,) = [record for record in caplog.records if getattr(record, "event", "") == "settings_doubtful"]
    assert f"{alias!r} holds at most 2 connections" in warning.getMessage()


def test_a_lower_concurrency_lowers_the_reserve_in_proportion(pooled):
    pooled({"min_size": 3})

    config = Worker(concurrency=10, reserve=4).config

    assert (config.concurrency, config.reserve_under("slots")) == (3, 1)


def test_a_small_pool_of_another_alias_does_not_hold_back_tasks_that_never_use_it(pooled):
    pooled(True)
    pooled({"min_size": 1}, "other")
    queue_meetings(THREADS, at_once=THREADS)

    assert run_until_idle(concurrency=THREADS) == 0

    assert outcomes() == {("completed", 0, 1)}


@task
def use_in_order(first: str, second: str) -> None:
    """Hold a connection for longer than the pools' timeout, and then take one of the other alias."""
    with connections[first].cursor() as cursor:
        cursor.execute("SELECT pg_sleep(1.2)")
    connections[second].ensure_connection()


@pytest.mark.slow
def test_tasks_that_use_small_pools_in_opposite_orders_take_turns_and_never_time_out(pooled):
    for alias in ("other", "third"):
        pooled({"min_size": 1, "timeout": 1}, alias)
    for aliases in (["other", "third"], ["third", "other"]):
        run_in("queued", task_path=use_in_order.module_path, args=aliases, retry_limit=0)

    assert run_until_idle(concurrency=2) == 0

    assert outcomes() == {("completed", 0, 1)}


HAS_TURN = threading.Event()


@task
def hold_other() -> None:
    """Keep the only connection of the alias for longer than the time limit of `use_other_next`."""
    with connections["other"].cursor() as cursor:
        HAS_TURN.set()
        cursor.execute("SELECT pg_sleep(3)")


@task_options(timeout=2)
@task
def use_other_next() -> None:
    assert HAS_TURN.wait(LONGEST_WAIT_SECONDS)
    connections["other"].ensure_connection()


@pytest.mark.slow
def test_the_wait_for_another_tenants_turn_does_not_count_towards_the_time_limit(pooled):
    HAS_TURN.clear()
    pooled({"min_size": 1}, "other")
    run_in("queued", tenant_id="slow", task_path=hold_other.module_path, args=[], retry_limit=0)
    run_in("queued", tenant_id="quiet", task_path=use_other_next.module_path, args=[], retry_limit=0)

    assert run_until_idle(concurrency=2) == 0

    assert outcomes() == {("completed", 0, 1)}


MAY_END = threading.Event()
STARTS: list[str] = []


@task
def hang_with_other() -> None:
    connections["other"].ensure_connection()
    HAS_TURN.set()
    wait(MAY_END)


@task
def use(alias: str) -> None:
    STARTS.append(alias)
    connections[alias].ensure_connection()


def test_a_run_that_waits_for_a_hanging_tasks_turn_is_logged_once_and_starts_once(
    pooled, monkeypatch, caplog
):
    monkeypatch.setattr(waiting, "QUIET_SECONDS", 0)
    for each in (HAS_TURN, MAY_END, STARTS):
        each.clear()
    pooled({"min_size": 1}, "other")
    run_in("queued", tenant_id="hangs", task_path=hang_with_other.module_path, args=[], retry_limit=0)

    def logged():
        return [each for each in caplog.records if getattr(each, "event", "") == "connection_awaited"]

    with running(Worker(concurrency=2, listen=False, interval=0.05)):
        wait(HAS_TURN)
        run_in("queued", tenant_id="waits", task_path=use.module_path, args=["other"], retry_limit=0)
        until(logged, "it waits")
        MAY_END.set()
        wait_for_the_runs()

    assert (outcomes(), STARTS, len(logged())) == ({("completed", 0, 1)}, ["other"], 1)


def connect_until(event):
    return lambda: connections["other"].ensure_connection() or wait(event)


def test_a_task_that_waits_in_vain_for_a_turn_gets_the_error_of_a_full_server(pooled, monkeypatch):
    monkeypatch.setattr(waiting, "PATIENCE_SECONDS", 0)
    pooled({"min_size": 1}, "other")
    over = threading.Event()

    with pools.fitted_to(2), closing(Attempts()) as attempts:
        attempts.start(connect_until(over))
        until(lambda: pools._turns.held, "it has the turn")
        attempts.start(connect_until(over), tenant_id="globex")

        outcome = attempts.outcome()
        assert isinstance(outcome, Retry)
        assert outcome.error["exception_class_path"] == "django.db.utils.OperationalError"
        over.set()


def test_a_free_turn_goes_to_the_tenant_that_has_the_fewest(pooled):
    pooled({"min_size": 2}, "other")
    first, over = threading.Event(), threading.Event()
    line = pools._turns

    with pools.fitted_to(4), closing(Attempts()) as attempts:
        for count, (tenant_id, event) in enumerate([("a", first), ("a", over), ("a", over), ("b", over)], 1):
            attempts.start(connect_until(event), tenant_id=tenant_id)
            until(lambda count=count: len(line.held | line.waiting) == count, "it has asked for a turn")
        first.set()
        attempts.result()
        until(lambda: len(line.held) == 2, "the turn is taken")

        assert sorted(turn.lease.tenant_id for turn in line.held.values()) == ["a", "b"]
        over.set()


def test_the_time_limit_goes_on_after_the_wait_with_the_time_that_was_left(monkeypatch):
    clock, control, deadlines = SimpleNamespace(now=0.0), CallControl(), []
    monkeypatch.setattr("tenantfair.execution.control.time", SimpleNamespace(monotonic=lambda: clock.now))
    control.on_deadline = deadlines.append

    def work_wait_work():
        clock.now += 4
        with control.untimed():
            clock.now += 100
        clock.now += 7
        raise ValueError

    with pytest.raises(TaskTimeout):
        control.call(work_wait_work, 10)

    assert deadlines == [10, math.inf, 110, 0]


def test_the_time_limit_rests_until_the_last_of_two_waits_ends():
    control = CallControl()

    def wait_in_two_threads():
        first, second = control.untimed(), control.untimed()
        first.__enter__()
        with second:
            first.__exit__(None, None, None)
            assert control.deadline == math.inf
        assert control.deadline < math.inf

    control.call(wait_in_two_threads, 3600)


def test_a_stated_size_that_suffices_changes_nothing(pooled, caplog):
    pooled({"max_size": THREADS})

    assert Worker(concurrency=THREADS).config.concurrency == THREADS
    assert caplog.records == []


@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"max_waiting": 1}, {"timeout": 1.5}], ids=str)
def test_tasks_wait_while_the_pool_opens_their_connections(pooled, limit):
    pooled({"min_size": 0, "max_size": THREADS, "connection_class": SlowConnection, **limit})
    queue_meetings(THREADS, at_once=THREADS)

    assert run_until_idle(concurrency=THREADS) == 0

    assert outcomes() == {("completed", 0, 1)}


def test_a_task_outwaits_the_timeout_of_a_pool_that_another_thread_has_emptied(pooled, monkeypatch):
    monkeypatch.setattr(waiting, "QUIET_SECONDS", 0.3)
    pooled({"min_size": 1, "timeout": 0.1}, "other")
    (pool := connections["other"].pool).open(wait=True)

    with closing(Attempts()) as attempts:
        with pool.connection():
            held = attempts.start(lambda: connections["other"].ensure_connection() or "connected")
            until(lambda: held.monitor.control.has_waited, "it has waited for longer than the timeout")

        assert attempts.result() == "connected"


def test_the_pools_timeout_still_ends_the_wait_for_a_server_that_is_away(pooled, tmp_path):
    options = pooled({"timeout": 0.2}, "other", HOST=str(tmp_path))
    options.pop("host", None)

    def connect():
        with pytest.raises(OperationalError, match="No such file"):
            connections["other"].ensure_connection()

    with one_slot() as slot:
        slot.run(connect)


@pytest.mark.slow
@pytest.mark.parametrize("pool", [True, {"max_size": THREADS}], ids=str)
def test_a_connection_that_was_taken_before_the_start_is_missed_by_no_task(pooled, pool):
    pooled(pool)
    queue_meetings(THREADS, at_once=THREADS)

    with closing(connections.create_connection("default")) as early, early.cursor() as cursor:
        assert run_until_idle(concurrency=THREADS) == 0
        cursor.execute("SELECT 1")

    assert outcomes() == {("completed", 0, 1)}


def test_the_pool_that_replaces_a_discarded_one_grows_too(pooled):
    pooled(True)

    with running(Worker(concurrency=THREADS, listen=False, interval=0.05)):
        queue_meetings(1, at_once=1)
        wait_for_the_runs()
        internals.discard_pool(connections["default"])
        queue_meetings(THREADS, at_once=THREADS)
        wait_for_the_runs()

    assert outcomes() == {("completed", 0, 1)}


@pytest.mark.slow
def test_two_workers_of_one_process_share_a_pool_for_both_and_the_last_restores_it(pooled):
    options = pooled(True)
    first, second = (Worker(concurrency=4, listen=False, interval=0.05) for _ in range(2))

    with running(first):
        until(lambda: first.is_healthy, "the first worker has started")
        with running(second):
            queue_meetings(8, at_once=8)
            wait_for_the_runs()
            first.stop()
            assert first.finished.wait(LONGEST_WAIT_SECONDS)
            assert options["pool"] is not True

    assert outcomes() == {("completed", 0, 1)}
    assert options["pool"] is True
