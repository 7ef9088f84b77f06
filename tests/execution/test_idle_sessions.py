"""With CONN_MAX_AGE = 0, tasks reuse sessions, and hold no more of them than before."""

import os
import socket
import threading
from functools import partial

import psycopg
import pytest
from django.db import connections
from django.db.backends.postgresql.base import DatabaseWrapper
from psycopg.types.string import TextLoader

from tenantfair.execution.connections import reuse, store
from tests.execution.steps import lease_for, one_slot
from tests.execution.test_thread_state import ALIAS, configure, pid, sql  # noqa: F401
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import until


@pytest.fixture
def slot(configure, monkeypatch):  # noqa: F811
    configure(CONN_MAX_AGE=0)
    monkeypatch.setattr(store, "IDLE_SECONDS", 600)
    with one_slot() as slot:
        yield slot


def session(alias=ALIAS):
    sql("SELECT 1", alias)
    return connections[alias].connection


def session_of_a_task(slot, alias=ALIAS):
    seen = []
    slot.run(lambda: seen.append(session(alias)))
    return seen[0]


@pytest.mark.slow
def test_an_unused_session_is_closed_also_while_its_thread_runs_another_task(slot, monkeypatch):
    for _ in range(2):
        kept = session_of_a_task(slot)
        assert not kept.closed

        with monkeypatch.context() as patch:
            patch.setattr(store, "IDLE_SECONDS", 0)
            slot.run(partial(until, partial(getattr, kept, "closed"), "the session is closed"))


def test_a_busy_session_is_replaced_at_the_end_of_its_lifetime(slot, monkeypatch):
    first = slot.run(pid)
    monkeypatch.setattr(reuse, "LIFETIME_SECONDS", 0)

    assert first == slot.run(pid) != slot.run(pid)


def test_tasks_that_follow_one_another_use_one_session_whichever_threads_they_get(slot):
    together = threading.Barrier(4, timeout=LONGEST_WAIT_SECONDS)
    slot.run(pid)
    for _ in range(4):
        slot.rig.launch(lease_for(lambda: [pid(), together.wait()][0]))
    at_once = {slot.rig.next_outcome().result for _ in range(4)}

    (used,) = {slot.run(pid) for _ in range(8)}

    assert (len(at_once), used in at_once) == (4, True)


def test_a_database_for_each_tenant_does_not_multiply_the_sessions(slot, monkeypatch):
    aliases = [f"tenant {number}" for number in range(10)]
    for alias in aliases:
        monkeypatch.setitem(connections.settings, alias, dict(connections.settings[ALIAS]))

    sessions = [session_of_a_task(slot, alias) for alias in aliases]

    assert [each for each in sessions if not each.closed] == sessions[-1:]


def test_a_task_with_two_aliases_gets_both_sessions_again(slot):
    def both():
        return [pid(), *sql("SELECT pg_backend_pid()", "default")]

    assert slot.run(both) == slot.run(both)


@pytest.mark.parametrize("in_place", [True, False])
def test_a_task_that_redirects_the_alias_gets_the_database_it_names(slot, in_place):
    def switch():
        if not in_place:
            connections.settings[ALIAS] = dict(connections.settings[ALIAS])
        connections.settings[ALIAS]["NAME"] = "postgres"
        return sql("SELECT current_database()")

    kept = session_of_a_task(slot)

    assert (slot.run(switch), kept.closed) == (["postgres"], True)


@pytest.mark.parametrize("trusted_seconds", [0, 600])
def test_a_session_that_the_server_has_ended_fails_no_run(slot, monkeypatch, trusted_seconds):
    monkeypatch.setattr(reuse, "_TRUSTED_SECONDS", trusted_seconds)
    first = slot.run(pid)
    sql(f"SELECT pg_terminate_backend({first}, 10000)", "default")

    assert slot.run(pid) != first


def test_nor_does_one_whose_end_is_announced_while_its_socket_is_still_open(slot, monkeypatch):
    monkeypatch.setattr(reuse, "_TRUSTED_SECONDS", 600)
    kept = session_of_a_task(slot)
    sql(f"SELECT pg_terminate_backend({kept.info.backend_pid}, 10000)", "default")
    ours, server = socket.socketpair()

    def hang_up_when_asked():
        server.recv(1)
        server.shutdown(socket.SHUT_RDWR)

    with ours, server:
        ours.setblocking(False)
        server.sendall(os.read(kept.fileno(), 4096))
        os.dup2(ours.fileno(), kept.fileno())
        threading.Thread(target=hang_up_when_asked, daemon=True).start()

        assert slot.run(pid)
        assert kept.closed


@pytest.mark.slow
@pytest.mark.parametrize("before", ["its reset", "its next task"])
def test_a_session_that_falls_silent_holds_no_run_up(slot, monkeypatch, before):
    monkeypatch.setattr(reuse, "_TRUSTED_SECONDS", 0)
    ours, nobody = socket.socketpair()
    with ours, nobody:
        ours.setblocking(False)
        kept = session_of_a_task(slot)
        if before == "its reset":
            slot.run(lambda: os.dup2(ours.fileno(), session().fileno()))
        else:
            os.dup2(ours.fileno(), kept.fileno())

        assert session_of_a_task(slot) is not kept
        assert kept.closed


@pytest.mark.parametrize(("trusted_seconds", "trips"), [(600, 1), (0, 2)], ids=["at once", "after a pause"])
def test_a_session_is_checked_only_if_it_has_been_idle(slot, monkeypatch, trusted_seconds, trips):
    monkeypatch.setattr(reuse, "_TRUSTED_SECONDS", trusted_seconds)
    first, sent, send = slot.run(pid), [], reuse._send
    monkeypatch.setattr(reuse, "_send", lambda *arguments: sent.append(1) or send(*arguments))

    assert (slot.run(pid), len(sent)) == (first, trips)


def test_a_task_without_a_time_zone_gets_the_servers(slot, monkeypatch):
    monkeypatch.setattr(reuse, "_TRUSTED_SECONDS", 600)

    def look(zone):
        connections[ALIAS].timezone_name = zone
        return sql("SELECT current_setting('TimeZone'), pg_backend_pid()")

    first, tokyo, last = (slot.run(partial(look, zone)) for zone in (None, "Asia/Tokyo", None))

    assert (tokyo, last) == (["Asia/Tokyo", first[1]], first)


def test_no_session_outlasts_an_outage_or_the_worker(slot):
    executor = slot.rig.executor
    idle = session_of_a_task(slot)
    executor.discard_sessions()
    assert idle.closed

    in_use = slot.run(lambda: [pid(), executor.discard_sessions()][0])
    assert slot.run(pid) != in_use

    last = session_of_a_task(slot)
    executor.stop(LONGEST_WAIT_SECONDS)
    assert last.closed


def test_the_session_of_a_task_that_was_asked_to_stop_is_closed(slot):
    kept = session_of_a_task(slot)

    slot.outcome(lambda: pid() and slot.rig.context.leases.unconcluded()[0].monitor.control.ask())

    assert kept.closed


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_fork_neither_uses_nor_closes_its_parents_session(slot):
    first = slot.run(pid)

    def fork():
        connections.close_all()
        if (child := os.fork()) == 0:
            try:
                os._exit(pid() == first)
            finally:
                os._exit(2)
        return [os.waitpid(child, 0)[1], pid()]

    assert slot.run(fork) == [0, first]


@pytest.mark.parametrize("method", ["get_connection_params", "get_new_connection"])
def test_a_backend_that_connects_in_its_own_way_does_so_for_each_task(slot, monkeypatch, method):
    original = getattr(DatabaseWrapper, method)
    monkeypatch.setattr(DatabaseWrapper, method, lambda self, *args: original(self, *args))  # noqa: PLW0108

    assert session_of_a_task(slot).closed


def test_what_a_task_changes_in_the_driver_does_not_reach_the_next(slot):
    def look_and_change():
        seen = [pid(), session().cursor_factory.__name__]
        session().adapters.register_loader("int4", TextLoader)
        session().cursor_factory = psycopg.ClientCursor
        return seen

    assert slot.run(look_and_change) == slot.run(look_and_change) == slot.run(look_and_change)


def test_a_tasks_handler_hears_no_notice_of_the_next(slot):
    heard = []
    slot.run(lambda: session().add_notice_handler(heard.append))

    slot.run(lambda: sql("DO $$ BEGIN RAISE NOTICE 'of globex'; END $$"), "globex")

    assert heard == []


def test_lasting_sessions_are_one_for_each_alias_and_outlast_the_idle_time(slot, monkeypatch):
    monkeypatch.setattr(store, "IDLE_SECONDS", 0)
    aliases = [f"tenant {number}" for number in range(10)]
    for alias in aliases:
        monkeypatch.setitem(connections.settings, alias, connections.settings[ALIAS] | {"CONN_MAX_AGE": 600})
    sessions = [session_of_a_task(slot, alias) for alias in aliases]
    assert [session_of_a_task(slot, alias) for alias in aliases] == sessions

    connections.settings[aliases[3]]["NAME"] = "postgres"
    session_of_a_task(slot, aliases[3])

    assert [each for each in sessions if each.closed] == [sessions[3]]


def test_the_lasting_session_of_a_removed_alias_is_closed_before_the_next_task(slot, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setitem(connections.settings, "tenant", connections.settings[ALIAS] | {"CONN_MAX_AGE": None})
        kept = session_of_a_task(slot, "tenant")
        assert not kept.closed

    assert slot.run(lambda: kept.closed)
