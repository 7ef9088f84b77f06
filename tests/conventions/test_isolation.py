"""What one test writes to a database does not reach the next."""

import pytest
from django.contrib.auth.models import Permission, User

from tenantfair import schema
from tenantfair.db import Database
from tenantfair.models import Policy, Run
from tests.support.db.emptying import MAX_PAGES, empty
from tests.support.db.templates import cloned_domain
from tests.support.factories import claim, policy_in_force
from tests.support.monitoring.figures import add_runs

pytestmark = pytest.mark.django_db(transaction=True)

DATABASE = Database("default")


def tables_with_rows():
    return {table for table in schema.tables() if DATABASE.raw(f"SELECT 1 FROM {table} LIMIT 1")}


def test_emptying_leaves_only_a_new_policy_and_the_permissions():
    policy_in_force()
    add_runs(["a", "b"])
    claim()
    User.objects.create().user_permissions.set(permissions := list(Permission.objects.all()))
    assert "tenantfair_nudge" in tables_with_rows()

    empty("default")

    assert tables_with_rows() == {"tenantfair_policy"}
    assert Policy.objects.get().initialized_at is None
    assert not User.user_permissions.through.objects.exists()
    assert list(Permission.objects.all()) == permissions


@pytest.mark.parametrize(("runs", "is_analyzed"), [(MAX_PAGES * 50, False), (1, True)])
def test_emptying_leaves_the_planner_no_size_of_an_earlier_table(runs, is_analyzed):
    add_runs("a", runs)
    if is_analyzed:
        DATABASE.raw("ANALYZE tenantfair_run")

    empty("default")

    size = "SELECT pg_relation_size(oid), reltuples FROM pg_class WHERE oid = 'tenantfair_run'::regclass"
    assert DATABASE.raw(size) == [(0, -1)]


def test_a_cloned_domain_has_neither_the_rows_nor_the_damage_of_the_last_one():
    with cloned_domain("east") as alias:
        Run.objects.using(alias).create(task_path="tests.task", status="waiting", wake_at=None)
        Database(alias).raw("DROP TABLE tenantfair_alarm CASCADE")

    with cloned_domain("east") as alias:
        assert not Run.objects.using(alias).exists()
        assert schema.problems(alias) == []
