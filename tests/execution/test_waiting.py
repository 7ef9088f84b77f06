"""A task that a full server refuses waits where it stands, and repeats nothing."""

import math
import threading
from contextlib import ExitStack, closing
from functools import partial

import pytest
from django.db import connections

from tenantfair.execution.connections import pools, store, task, waiting
from tenantfair.runs import Released, Retry
from tests.execution.leftovers.rig import Attempts, wait
from tests.execution.steps import async_step, step
from tests.execution.test_pools import _ensure_connection
from tests.execution.test_thread_state import ALIAS, KEEPING, configure, pid, sql  # noqa: F401
from tests.support.db.refusals import allow, refused_role  # noqa: F401
from tests.support.worker_parts import until

SECOND = "second"


@pytest.fixture(autouse=True)
def _any_alias(transactional_db, monkeypatch):
    """Django's test case refuses connections to aliases that it does not know."""
    monkeypatch.setattr(type(connections["default"]), "ensure_connection", _ensure_connection)


@pytest.fixture
def role(refused_role, configure, request, monkeypatch):  # noqa: F811
    """The role of ALIAS, which may have no connection at first."""
    monkeypatch.setattr(waiting, "_PAUSE_SECONDS", 0.02)
    configure(USER=refused_role, PASSWORD=refused_role, **KEEPING[getattr(request, "param", "while busy")])
    return refused_role


@pytest.fixture
def start_worker(role):
    """Return a function that starts an executor. Each keeps its own idle sessions, as a process does."""
    with pools.fitted_to(1), ExitStack() as stack:
        yield lambda: stack.enter_context(closing(Attempts()))
        allow(role, -1)


@pytest.fixture
def attempts(start_worker):
    return start_worker()


def until_waiting(*leases):
    until(lambda: all(held.monitor.control.has_waited for held in leases), "they wait for a connection")


def logged(caplog):
    return [
        each.getMessage() for each in caplog.records if getattr(each, "event", "") == "connection_awaited"
    ]


def error_of(outcome):
    assert isinstance(outcome, Retry), outcome
    return outcome.error["traceback"]


@pytest.mark.parametrize("through", [step, async_step])
@pytest.mark.parametrize("role", KEEPING, indirect=True)
def test_it_goes_on_once_there_is_room_and_the_log_says_so_once(role, attempts, caplog, monkeypatch, through):
    mails, refusals, note_full = [], [], waiting.note_full
    monkeypatch.setattr(waiting, "note_full", lambda *given: refusals.append(note_full(*given)))

    held = attempts.start(lambda: mails.append(1) or sql("SELECT 7"), through=through)
    until(lambda: len(refusals) > 2, "it is refused again and again")
    allow(role, -1)

    assert (attempts.result(), mails) == ([7], [1])
    [line] = logged(caplog)
    assert line.startswith(f"Run {held.lease.run_id} waits for a connection to {ALIAS!r}")
    assert "too many connections for role" in line


@pytest.mark.parametrize("role", ["while busy", "pool"], indirect=True)
def test_both_time_limits_rest_while_it_waits_for_a_database_that_all_need(role, attempts, monkeypatch):
    monkeypatch.setattr(task, "DEFAULT_DB_ALIAS", ALIAS)
    started, leases = threading.Event(), []

    def query_within_limits():
        wait(started)
        with (control := leases[0].monitor.control).limited(3600, 1800, TimeoutError):
            pid()
            return [
                math.ceil((each - control.now()) / 600) for each in (control.deadline, control.soft_deadline)
            ]

    leases.append(held := attempts.start(query_within_limits))
    started.set()
    until_waiting(held)
    assert held.monitor.control.deadline == held.monitor.control.soft_deadline == math.inf
    allow(role, -1)

    assert attempts.result() == [6, 3]


@pytest.mark.parametrize("role", ["while busy", "pool"], indirect=True)
def test_the_time_limit_ends_a_wait_for_any_other_database(role, attempts, settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DEFAULT_TIMEOUT": 0.2}

    held = attempts.start(pid)

    assert attempts.outcome().error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    assert held.monitor.control.has_waited


@pytest.mark.parametrize("role", ["while busy", "pool"], indirect=True)
@pytest.mark.parametrize("is_drain", [False, True])
def test_a_cancel_or_the_end_of_a_drain_stops_it(role, attempts, is_drain):
    until_waiting(held := attempts.start(pid))

    held.monitor.control.cut_off() if is_drain else held.monitor.lost.set()
    held.monitor.control.ask()

    assert attempts.outcome() == Released(held.lease, started=not is_drain, interrupted=is_drain)


@pytest.mark.parametrize("role", ["while busy", "pool"], indirect=True)
def test_in_the_end_the_refusal_is_its_own_error_and_stops_no_claim(role, attempts, monkeypatch):
    monkeypatch.setattr(waiting, "PATIENCE_SECONDS", 0.1)

    attempts.start(pid)

    assert "too many connections for role" in error_of(attempts.outcome())
    assert attempts._rig.context.availability.allows_claims


def test_another_failure_to_connect_is_not_waited_for(attempts, caplog):
    connections.settings[ALIAS]["USER"] = "no_such_role"

    attempts.start(pid)

    assert "no_such_role" in error_of(attempts.outcome())
    assert logged(caplog) == []


@pytest.mark.parametrize("role", ["while busy", "for ever"], indirect=True)
def test_one_free_connection_serves_the_tasks_of_all_workers(role, start_worker):
    workers = [start_worker() for _ in range(3)]
    until_waiting(*(worker.start(pid) for worker in workers * 3))

    allow(role, 1)

    assert all(worker.result() for worker in workers * 3)


@pytest.mark.parametrize("role", ["for ever"], indirect=True)
def test_an_idle_session_makes_way_once_the_server_is_full(role, start_worker, monkeypatch):
    for name in ("IDLE_SECONDS", "_ROOM_SECONDS", "_CHECK_SECONDS"):
        monkeypatch.setattr(store, name, 0.05)
    idle, other = start_worker(), start_worker()
    allow(role, 2)
    kept = idle.run(pid)

    allow(role, 1)

    assert other.run(pid) != kept


def test_tasks_get_their_connections_in_the_order_of_their_arrival(role, attempts):
    served = []
    for number in range(5):
        until_waiting(attempts.start(lambda number=number: pid() and served.append(number)))

    allow(role, 1)

    assert [attempts.result() for _ in range(5)] == [None] * 5
    assert served == [0, 1, 2, 3, 4]


def test_tasks_that_hold_a_connection_and_need_another_do_not_wait_for_each_other(
    role, attempts, monkeypatch
):
    monkeypatch.setattr(task, "_HOLDER_SECONDS", 0.2)
    monkeypatch.setitem(connections.settings, SECOND, dict(connections.settings[ALIAS]))
    allow(role, 1)

    attempts.start(lambda: pid() and sql("SELECT 1", SECOND))

    assert "too many connections for role" in error_of(attempts.outcome())
    assert attempts.run(partial(sql, "SELECT 7")) == [7]


def test_a_waiting_task_does_not_get_the_database_that_another_has_chosen(role, attempts):
    until_waiting(attempts.start(pid))

    connections.settings[ALIAS]["NAME"] = "postgres"
    allow(role, -1)

    assert "another task has changed the settings" in error_of(attempts.outcome())


def test_an_alias_that_the_task_adds_is_waited_for_too(role, attempts, monkeypatch):
    def add_and_ask():
        monkeypatch.setitem(connections.settings, SECOND, dict(connections.settings[ALIAS]))
        return sql("SELECT 7", SECOND)

    until_waiting(attempts.start(add_and_ask))
    allow(role, -1)

    assert attempts.result() == [7]


def test_a_connection_that_the_task_makes_itself_gets_the_refusal_at_once(attempts):
    attempts.start(lambda: connections.create_connection(ALIAS).connect())

    assert "too many connections for role" in error_of(attempts.outcome())


def test_a_task_without_a_query_gets_no_connection_object(attempts):
    assert attempts.run(lambda: len(connections.all(initialized_only=True))) == 0
