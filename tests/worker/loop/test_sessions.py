"""Coroutines share a bounded number of sessions, with and without Django's pool."""

import asyncio
import math
from collections import Counter

import pytest
from asgiref.sync import sync_to_async
from django.db import connection, connections, transaction
from django.db.backends.signals import connection_created

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.execution.connections import pools, waiting
from tenantfair.models import Run
from tenantfair.worker import Worker
from tests.support.worker_parts import GATES, running, until
from tests.worker.loop import tasks
from tests.worker.loop.support import end_of, enqueue, gate, records
from tests.worker.loop.tasks import at_gate, limited, once, value_of

pytestmark = pytest.mark.slow

SIZE = 4
ask = sync_to_async(value_of)
MODES = {
    "closed": (0, {}),
    "persistent": (None, {}),
    "pool": (0, {"pool": True}),
    "sized pool": (0, {"pool": {"min_size": SIZE}}),
}
in_all_modes = pytest.mark.parametrize("line", MODES, indirect=True)


@pytest.fixture(autouse=True)
def line(request, monkeypatch, configure):
    """The turns of the worker that the test starts."""
    mode = getattr(request, "param", "closed")
    age, options = MODES[mode]
    configure(EVENT_LOOP_CONNECTIONS=None if mode == "sized pool" else SIZE, CONCURRENCY=40)
    monkeypatch.setattr(type(connections["default"]), "_connection_pools", {})
    default = connections.settings["default"]
    changed = default | {"CONN_MAX_AGE": age, "OPTIONS": default["OPTIONS"] | options}
    monkeypatch.setitem(connections.settings, "default", changed)
    made = pools.turns_for_loop(["default"])
    monkeypatch.setattr(pools, "turns_for_loop", lambda aliases: made)
    yield made
    assert not made.held | made.waiting


@pytest.fixture
def wrapping(settings):
    """A backend that queries before each task, as the one for django-tenants does."""
    settings.TASKS = {"default": {"BACKEND": "tests.worker.loop.tasks.Wrapping"}}


def count_sessions():
    """Query, and note how many of the sessions that tasks have used are open."""
    Run.objects.count()
    used = tasks.KEPT.setdefault("sessions", set())
    used.add(connection.connection)
    tasks.SEEN.append(sum(not session.closed for session in used.copy()))


@once
@task
async def query_and_wait(name, how="sync_to_async"):
    await (asyncio.to_thread(count_sessions) if how == "to_thread" else sync_to_async(count_sessions)())
    await at_gate(name)
    await Run.objects.acount()


@once
@task(takes_context=True)
async def use_the_package_and_wait(context, name):
    await context.acheckpoint("saved")
    await tasks.where.aenqueue()
    await sync_to_async(enqueue)(tasks.where, unique_key=name)
    tasks.SEEN.append(None)
    await at_gate(name)


@limited
@task
async def count(name=None):
    tasks.reach(name)
    await Run.objects.acount()


def call_procedure():
    with connection.cursor() as cursor:
        cursor.callproc("set_config", ["app.name", "x", False])


@once
@task
async def keep_session(name, how="setting"):
    block, rows = transaction.atomic(), Run.objects.aiterator(chunk_size=1)
    await {
        "setting": lambda: ask("SELECT set_config('app.name', 'x', false)"),
        "procedure": sync_to_async(call_procedure),
        "transaction": sync_to_async(block.__enter__),
        "cursor": lambda: anext(rows),
    }[how]()
    session = sync_to_async(lambda: connection.connection)
    first = await session()
    await at_gate(name)
    assert first is not None
    assert await session() is first
    await asyncio.gather(*(asyncio.to_thread(Run.objects.count) for _ in range(3)))
    if how == "transaction":
        await sync_to_async(block.__exit__)(None, None, None)
    async for _ in rows:
        pass


def all_complete(ids):
    return all(end_of(each) == ["completed"] for each in ids)


def all_wait_at_once(function, *args):
    name = gate()
    ids = [enqueue(function, name, *args, tenant=f"t{number % 6}") for number in range(24)]
    with running(Worker()):
        until(lambda: len(tasks.SEEN) == len(ids), "all have queried")
        GATES[name].set()
        return all_complete(ids)


@in_all_modes
@pytest.mark.parametrize("how", ["sync_to_async", "to_thread"])
def test_coroutines_that_query_and_then_wait_share_the_sessions(how):
    assert all_wait_at_once(query_and_wait, how)
    # A pool without a size may grow once more while it opens its first sessions.
    assert max(tasks.SEEN) <= SIZE * (
        2 if connections.settings["default"]["OPTIONS"].get("pool") is True else 1
    )


def test_so_they_do_inside_a_backends_own_methods(wrapping):
    assert all_wait_at_once(query_and_wait)
    assert max(tasks.SEEN) <= SIZE


def test_an_enqueue_a_checkpoint_and_the_set_up_of_a_connection_keep_no_session(request):
    def set_up(connection, **_):
        with connection.cursor() as cursor:
            cursor.execute("SET app.name = 'all'")

    connection_created.connect(set_up)
    request.addfinalizer(lambda: connection_created.disconnect(set_up))

    assert all_wait_at_once(use_the_package_and_wait)


@pytest.mark.parametrize(
    ("line", "how"),
    [
        *((mode, "transaction") for mode in MODES),
        *(("closed", how) for how in ("setting", "procedure", "cursor")),
    ],
    indirect=["line"],
)
def test_a_tenant_keeps_the_sessions_that_it_relies_on_but_only_half_of_all(line, how):
    name = gate()
    ids = [enqueue(keep_session, name, how) for _ in range(6)]

    with running(Worker()):
        until(lambda: len(line.held | line.waiting) == len(ids), "all have asked for a turn")
        for turn in line.held.copy().values():
            turn.recall()
        assert end_of(enqueue(count, tenant="quiet")) == ["completed"]
        assert Counter(turn.lease.tenant_id for turn in line.held.values()) == {"acme": SIZE // 2}
        GATES[name].set()
        assert all_complete(ids)


def test_without_tenants_all_sessions_serve_the_one_scope(configure, monkeypatch):
    monkeypatch.undo()
    configure(TENANT_MODE="single")
    names = [gate() for _ in range(SIZE)]
    ids = [enqueue(keep_session, name, tenant=None) for name in names]

    with running(Worker()):
        until(lambda: set(names) <= set(tasks.GUESTS), "all have a session")
        for name in names:
            GATES[name].set()
        assert all_complete(ids)


def keep_share():
    """Let `acme` keep all the sessions that it may, and return a function that ends those runs."""
    names = [gate() for _ in range(SIZE // 2)]
    ids = [enqueue(keep_session, name) for name in names]
    until(lambda: set(names) <= set(tasks.GUESTS), "they have their sessions")

    def end():
        for name in names:
            GATES[name].set()
        assert all_complete(ids)

    return end


@in_all_modes
def test_a_cancel_reaches_a_coroutine_that_waits_for_a_session(line, configure):
    configure(HEARTBEAT_INTERVAL=0.05)
    with running(Worker()):
        end = keep_share()
        run_id = enqueue(count)
        until(lambda: line.waiting, "it waits")
        runs.cancel(run_id)
        until(lambda: not line.waiting, "it gives up")
        end()


@pytest.mark.parametrize("line", ["closed", "pool"], indirect=True)
def test_a_wait_behind_its_own_tenant_does_not_count_towards_the_time_limit(line):
    with running(Worker()):
        end = keep_share()
        run_id = enqueue(count, waiter := gate())
        until(lambda: line.waiting, "it waits")
        until(lambda: tasks.GUESTS[waiter].held.monitor.control.deadline == math.inf, "its clock stops")
        end()
        assert end_of(run_id) == ["completed"]


def test_a_wait_behind_other_tenants_does_not_count_towards_the_time_limit(line):
    name, waiter = gate(), gate()
    ids = [enqueue(keep_session, name, tenant=f"t{number}") for number in range(SIZE)]

    with running(Worker()):
        until(lambda: len(line.held) == SIZE, "all turns are taken")
        ids.append(enqueue(count, waiter))
        until(lambda: line.waiting, "it waits")
        until(lambda: tasks.GUESTS[waiter].held.monitor.control.deadline == math.inf, "its clock stops")
        GATES[name].set()
        assert all_complete(ids)


@pytest.mark.parametrize("is_wrapped", [False, True])
def test_a_run_that_waits_long_is_logged_once_and_starts_once(request, monkeypatch, caplog, is_wrapped):
    if is_wrapped:
        request.getfixturevalue("wrapping")
    with running(Worker()):
        end = keep_share()
        monkeypatch.setattr(waiting, "QUIET_SECONDS", 0)
        run_id = enqueue(count)
        until(lambda: records(caplog, "connection_awaited"), "it waits")
        end()
        assert end_of(run_id) == ["completed"]

    logged = [each.run_id for each in records(caplog, "connection_awaited")]
    assert (logged.count(str(run_id)), len(Run.objects.get(run_id=run_id).worker_ids)) == (1, 1)


@once
@task
def query_and_block(name):
    count_sessions()
    GATES.wait(name)


@pytest.mark.parametrize("line", ["closed", "persistent"], indirect=True)
def test_synchronous_tasks_have_a_bound_of_their_own_and_leave_room_for_other_tenants(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {
        "EVENT_LOOP_SYNC_CONNECTIONS": 4,
        "DEFAULT_MAX_ACTIVE_RUNS": 99,
    }
    closed, opened = gate(), gate()
    flood = [runs.enqueue(query_and_block, args=[closed], tenant_id="acme") for _ in range(12)]
    GATES[opened].set()

    with running(worker := Worker(event_loop=True)):
        until(lambda: len(worker._executor._turns.waiting) == 10, "all but two wait")
        quiet = runs.enqueue(query_and_block, args=[opened], tenant_id="globex")
        until(lambda: runs.get(quiet).state == "completed", "the other tenant is served")
        GATES[closed].set()
        until(lambda: {runs.get(each).state for each in flood} == {"completed"}, "the flood ends")

    assert max(tasks.SEEN) <= 3
