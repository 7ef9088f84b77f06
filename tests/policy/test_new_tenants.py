"""A transaction can give a new tenant its limits, and send a task of that tenant at once."""

import pytest
from django.db import OperationalError, connection, transaction
from django.db.backends.signals import connection_created

from tenantfair import policy, runs
from tenantfair.db import Database, dedicated
from tenantfair.models import Partition, Run
from tests.runs.enqueuing.test_at_once import alert
from tests.support.db.many_databases import PLACED
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

PLANS = {
    "cap": lambda: policy.put_override("acme", 3),
    "first cap": lambda: policy.put_override("acme", 3, expected_version=0),
    "options": lambda: policy.configure("acme", weight=2, max_backlog=5),
    "member": lambda: policy.configure("acme", parent="holding"),
    "parent": lambda: policy.configure("branch", parent="acme"),
    "pause": lambda: policy.pause("acme"),
}
every_plan = pytest.mark.parametrize("store_plan", PLANS.values(), ids=PLANS)


@pytest.fixture(autouse=True)
def _synchronized(db):
    policy.synchronize()


@pytest.fixture
def opened():
    def note(connection, **_):
        found.append(connection)

    found = []
    connection_created.connect(note)
    yield found
    connection_created.disconnect(note)


def edited():
    return Partition.objects.exclude(partition_version=0).exists()


@every_plan
@pytest.mark.parametrize("is_committed", [True, False])
def test_the_run_outlasts_a_rollback_and_the_plan_does_not(store_plan, is_committed):
    with transaction.atomic():
        store_plan()
        run_id = runs.enqueue(alert, tenant_id="acme")
        transaction.set_rollback(not is_committed)

    assert (Run.objects.get().run_id, edited()) == (run_id, is_committed)


@pytest.mark.parametrize("is_committed", [True, False])
def test_one_transaction_connects_once_and_disconnects_at_its_end(opened, is_committed):
    with transaction.atomic():
        for number in range(5):
            policy.configure(number, weight=2)
        (second,) = opened
        assert second.connection is not None
        transaction.set_rollback(not is_committed)

    assert second.connection is None


def test_nothing_connects_for_a_known_tenant_or_outside_a_transaction(opened):
    policy.configure("acme", weight=2)
    with transaction.atomic():
        policy.configure("acme", weight=3)

    assert opened == []


@every_plan
def test_a_plan_is_stored_under_repeatable_read(store_plan):
    with Database("default").snapshot():
        assert not edited()
        store_plan()

    assert edited()


def test_a_plan_is_stored_if_the_server_refuses_a_second_connection(monkeypatch):
    def create(alias, options, create=dedicated.create):
        tries.append(alias)
        return create(alias, options | {"options": "-c no_such_setting=1"})

    tries = []
    monkeypatch.setattr(dedicated, "create", create)
    with transaction.atomic():
        for name in ("acme", "globex"):
            policy.configure(name, weight=2)

    assert (Partition.objects.filter(weight=2).count(), len(tries)) == (2, 1)


def test_a_tenant_can_be_removed_and_configured_in_one_transaction():
    policy.configure("acme", weight=2)

    with transaction.atomic():
        runs.remove_tenant("acme")
        policy.configure("acme", weight=3)

    assert Partition.objects.get().weight == 3


@every_plan
def test_a_sign_up_that_is_rolled_back_does_not_choose_the_database(east, store_plan):
    with transaction.atomic():
        store_plan()
        transaction.set_rollback(True)

    PLACED.update(dict.fromkeys(["acme", "holding", "branch"], east))
    with transaction.atomic(using=east):
        store_plan()
    run_id = runs.enqueue(echo, tenant_id="acme")

    assert not Partition.objects.using("default").exists()
    assert Run.objects.using(east).get().run_id == run_id


def test_with_many_databases_the_limits_follow_a_send(east):
    with transaction.atomic():
        runs.enqueue(alert, tenant_id="acme")
        policy.configure("acme", weight=2)
    with transaction.atomic():
        policy.configure("globex", weight=2)
        with pytest.raises(OperationalError):
            runs.enqueue(alert, tenant_id="globex")

    assert (Run.objects.get().tenant_id, Partition.objects.filter(weight=2).count()) == ("acme", 2)


@pytest.mark.django_db
def test_nothing_outlasts_a_test_case(opened):
    with transaction.atomic():
        policy.configure("acme", weight=2)

    assert (opened, Database(connection.alias).is_under_test_case) == ([], True)
