"""The databases' records say where a tenant is, whatever the map says."""

import pytest
from django.db import OperationalError, ProgrammingError, connection, connections, transaction

from tenantfair import policy
from tenantfair.db import Database
from tenantfair.models import Partition
from tenantfair.policy import placement
from tests.moving.support import BOTH, Killed, claim, enqueue, killed_at, move
from tests.support.db.many_databases import PLACED, down


def homes():
    """Return where the tenant is found from each of the two maps."""
    found = set()
    for PLACED["acme"] in BOTH:
        found.add(placement.locate("acme"))
    return found


@pytest.mark.slow
def test_both_maps_find_one_home_at_each_step_of_a_move(east):
    assert homes() == set(BOTH)
    enqueue()
    claim("default")
    assert homes() == {"default"}
    move(hold_only=True)
    assert homes() == {"default"}
    assert move().held
    assert homes() == {east}

    with pytest.raises(Killed), killed_at(5):
        move(source=east, target="default")

    assert all(Partition.objects.using(alias).get().moving_from for alias in BOTH)
    assert len(homes()) == 1


def test_a_tenant_that_is_where_the_map_says_needs_no_other_database(east, django_assert_num_queries):
    policy.pause("acme")

    with django_assert_num_queries(1), django_assert_num_queries(0, connection=connections[east]):
        assert placement.locate("acme") == "default"


def test_one_database_is_not_read(db, django_assert_num_queries):
    with django_assert_num_queries(0):
        assert placement.locate("acme") == "default"


def test_a_database_that_is_down_keeps_its_own_tenants_and_no_others(east):
    move()

    with down(east):
        assert placement.locate_many(["acme", "new"]) == {"acme": east, "new": "default"}


def test_a_connection_that_was_lost_earlier_hides_no_tenant(east):
    policy.pause("acme")
    PLACED["acme"] = east
    connection.connection.close()

    assert placement.locate("acme") == "default"


def test_the_loss_of_the_callers_transaction_on_another_database_is_not_hidden(east):
    def end_session(execute, sql, params, *rest):
        if "tenantfair_placement" in sql:
            sql, params = "SELECT pg_terminate_backend(pg_backend_pid())", None
        return execute(sql, params, *rest)

    with pytest.raises(OperationalError), transaction.atomic(), connection.execute_wrapper(end_session):
        placement.locate("emca")


@pytest.mark.parametrize(("name", "rights"), [("read_placement", "INSERT"), ("mark_elsewhere", "SELECT")])
def test_the_records_are_closed_to_a_role_without_that_right_on_the_runs(db, name, rights):
    database = Database("default")
    database.raw(
        f"CREATE ROLE tf_other; GRANT {rights} ON tenantfair_run TO tf_other; SET LOCAL ROLE tf_other"
    )

    with pytest.raises(ProgrammingError, match="permission denied"), transaction.atomic():
        database.rows(name, {"scope_keys": ["acme"], "aliases": ["east"]})
