"""After a refusal, a worker gets a session before it calls the task, and changes nothing else for it."""

import os
from functools import partial
from unittest.mock import patch

import pytest
from django.db import connections
from django.db.backends.signals import connection_created

from tenantfair.execution.sessions import pools
from tenantfair.execution.sessions.task import TaskSessions
from tenantfair.runs import Completed, Snoozed
from tenantfair.worker.connections import shortages
from tests.execution.steps import async_step, lease_for, one_slot, step
from tests.execution.test_isolation import ALIAS, configure, pid, sql  # noqa: F401
from tests.support.db.refusals import refused_role  # noqa: F401
from tests.support.worker_parts import until


@pytest.fixture
def role(refused_role):  # noqa: F811
    return refused_role


@pytest.fixture
def slot(role, configure, settings):  # noqa: F811
    """A slot whose task has been refused a connection to ALIAS, for the tenant acme."""
    settings.TENANTFAIR = settings.TENANTFAIR | {"KEEP_CONNECTIONS": False}
    configure(USER=role, PASSWORD=role, CONN_MAX_AGE=0)
    with one_slot() as slot:
        assert isinstance(slot.outcome(pid), Snoozed)
        slot.rig.executor._idle._lasting_aliases.add(ALIAS)  # as after a task whose session was kept
        yield slot


def allow(role, count):
    sql(f"ALTER ROLE {role} CONNECTION LIMIT {count}", "default")


def sessions(role):
    listed = f"SELECT pid FROM pg_stat_activity WHERE usename = '{role}' AND datname = current_database()"
    return sql(f"SELECT ARRAY({listed})", "default")[0]


def is_called(slot, **changes):
    slot.rig.launch(lease_for(lambda: None, **changes))
    return isinstance(slot.rig.next_outcome(), Completed)


def test_the_task_is_not_called_while_it_would_be_refused_also_with_manual_recovery(slot, settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"LEASE_RECOVERY": "manual"}
    calls = []

    assert (type(slot.outcome(lambda: calls.append(1))), calls) == (Snoozed, [])


def test_another_task_and_another_tenant_of_a_further_alias_connect_no_earlier(slot):
    assert [is_called(slot, through=each) for each in (async_step, step)] == [True, False]
    assert is_called(slot, tenant_id="globex")


def test_a_refusal_by_the_default_database_counts_for_all_tenants():
    known = shortages.Shortages("east")

    known.note(lease_for(pid), ["default", "east", "own"])

    assert known.aliases(lease_for(pid, tenant_id="globex")) == ("default", "east")


def test_a_refusal_is_forgotten(slot, monkeypatch):
    monkeypatch.setattr(shortages, "_REMEMBERED_SECONDS", 0)

    assert is_called(slot)


def test_a_run_that_has_used_up_its_refusals_gets_its_call(slot):
    lease = lease_for(lambda: None)
    outcomes = [slot.rig.launch(lease) or type(slot.rig.next_outcome()) for _ in range(31)]

    assert outcomes == [Snoozed] * 30 + [Completed]


def test_the_task_gets_the_reserved_session_although_the_server_has_filled_up_since(slot, role):
    allow(role, -1)

    def task():
        allow(role, 0)
        return [sessions(role), pid()]

    reserved, used = slot.run(task)
    assert used in reserved


def test_a_session_that_the_task_has_not_used_is_closed(slot, role):
    allow(role, -1)

    assert slot.run(partial(sessions, role)) != []
    until(lambda: sessions(role) == [], "the session ends")


@pytest.fixture
def pooled(slot, role, configure):  # noqa: F811
    allow(role, -1)
    configure(USER=role, PASSWORD=role, CONN_MAX_AGE=0, OPTIONS={"pool": {"min_size": 1, "max_size": 1}})


def available():
    return connections[ALIAS].pool.get_stats()["pool_available"]


def test_a_task_that_closes_the_pool_does_not_get_the_database_of_the_task_before(slot, pooled):
    home = connections.settings[ALIAS]["NAME"]

    def query(name):
        with patch.dict(connections[ALIAS].settings_dict, NAME=name):
            connections[ALIAS].close_pool()
            return sql("SELECT current_database()")[0]

    assert [slot.run(partial(query, name)) for name in ("postgres", home)] == ["postgres", home]


def test_no_connection_object_exists_that_would_not_without_the_refusal(slot, role):
    allow(role, -1)
    slot.rig.executor._idle.forget(ALIAS)

    assert slot.run(lambda: [each.alias for each in connections.all(initialized_only=True)]) == []


def test_a_task_can_still_choose_the_time_zone_of_its_connection(slot, role):
    allow(role, -1)

    def task():
        connections[ALIAS].settings_dict["TIME_ZONE"] = "Asia/Tokyo"
        return sql("SELECT timestamptz '2020-01-01 00:00Z'")[0].isoformat()

    assert slot.run(task) == "2020-01-01T09:00:00+09:00"


def test_the_session_and_the_turn_of_a_small_pool_stay_free_until_the_first_query(slot, pooled):
    with pools.fitted_to(2):
        slot.run(pid)

        assert slot.run(lambda: [available(), len(pools.small_pool_turns(ALIAS).held)]) == [1, 0]


def test_an_idle_session_of_a_small_pool_is_enough_on_a_full_server(slot, pooled, role):
    with pools.fitted_to(2):
        slot.run(pid)
        until(available, "the pool has its session back")
        allow(role, 1)

        assert slot.run(pid)


def test_a_task_that_defines_the_alias_anew_does_not_get_that_of_the_task_before(slot, role):
    allow(role, -1)

    def query(name):
        connections.settings[ALIAS] = connections.settings[ALIAS] | {"NAME": name}
        return sql("SELECT current_database()")[0]

    names = ["postgres", connections.settings[ALIAS]["NAME"]] * 2
    assert [slot.run(partial(query, name)) for name in names] == names


def test_no_pool_is_created_before_the_task_has_chosen_its_database(slot, pooled):
    def task():
        connections[ALIAS].settings_dict["NAME"] = "postgres"
        return sql("SELECT current_database()")

    assert slot.run(task) == ["postgres"]


@pytest.mark.parametrize("change", [{"NAME": "postgres"}, {"OPTIONS": {"dbname": "postgres"}}])
def test_a_database_that_an_earlier_task_has_chosen_holds_up_no_run(slot, change):
    connections.settings[ALIAS] |= change

    assert is_called(slot)


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_forked_child_leaves_the_reserved_session_to_its_parent(slot, role):
    allow(role, -1)

    def task():
        reserved = sessions(role)
        if not (child := os.fork()):
            os._exit(pid() in reserved)
        return [os.waitpid(child, 0)[1], pid() in reserved]

    assert slot.run(task) == [0, True]


def test_a_session_that_has_ended_before_the_first_query_is_replaced(slot, role):
    allow(role, -1)

    def task():
        sql(f"SELECT pg_terminate_backend({sessions(role)[0]}, 30000)", "default")
        return pid()

    assert slot.run(task)


@pytest.mark.parametrize("is_new_alias", [False, True])
def test_a_task_that_points_the_alias_at_its_tenants_database_gets_that_one(slot, role, is_new_alias):
    allow(role, -1)

    def task():
        if is_new_alias:
            connections.settings[ALIAS] = connections.settings[ALIAS] | {"NAME": "postgres"}
        else:
            connections[ALIAS].settings_dict["NAME"] = "postgres"
        return sql("SELECT current_database()")

    assert slot.run(task) == ["postgres"]


def test_a_task_that_names_its_tenant_in_libpqs_environment_gets_a_new_session(slot, role, monkeypatch):
    allow(role, -1)

    def task():
        monkeypatch.setenv("PGAPPNAME", "acme")
        return [sessions(role), pid()]

    reserved, used = slot.run(task)
    assert (len(reserved), used in reserved) == (1, False)


def test_a_task_that_changes_the_parameters_of_its_connection_gets_those(slot, role):
    allow(role, -1)

    def task():
        params = connections[ALIAS].get_connection_params() | {"dbname": "postgres"}
        connections[ALIAS].get_connection_params = lambda: params
        return sql("SELECT current_database()")

    assert slot.run(task) == ["postgres"]


@pytest.mark.parametrize("how", ["anew", "environment"])
def test_another_tasks_switch_during_the_reservation_does_not_reach_this_one(slot, role, monkeypatch, how):
    allow(role, -1)
    home, open_session = connections.settings[ALIAS], TaskSessions._open_session
    switch = {
        "anew": patch.dict(connections.settings, {ALIAS: home | {"NAME": "postgres"}}),
        "environment": patch.dict(os.environ, PGAPPNAME="acme"),
    }[how]
    pending = [switch]

    def after_a_switch(*arguments):
        while pending:
            pending.pop().start()
        return open_session(*arguments)

    def task():
        switch.stop()
        return sql("SELECT current_database(), current_setting('application_name') = 'acme'")

    monkeypatch.setattr(TaskSessions, "_open_session", after_a_switch)

    assert slot.run(task) == [home["NAME"], False]


@pytest.mark.slow
def test_a_trial_leaves_the_last_free_place_to_the_task(slot, role):
    allow(role, 1)

    for _ in range(20):
        slot.rig.executor._idle.forget(ALIAS)
        until(lambda: sessions(role) == [], "the last task's session ends")
        assert slot.run(pid)


def test_the_receivers_of_a_new_connection_are_called_at_the_first_query(slot, role, request):
    allow(role, -1)
    events = []

    def receiver(connection, **_):
        events.append(connection.alias)

    connection_created.connect(receiver)
    request.addfinalizer(partial(connection_created.disconnect, receiver))
    slot.run(lambda: [events.append("task"), pid()])

    assert events == ["task", ALIAS]
