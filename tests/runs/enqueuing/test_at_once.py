"""A run of a task with `send_at_once` outlasts the caller's rollback."""

import pytest
from django.db import DatabaseError, IntegrityError, OperationalError, connection, transaction

from tenantfair import runs, task
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant
from tenantfair.testing import drain, enqueued
from tests.support.tasks import add

pytestmark = pytest.mark.django_db(transaction=True)


@task(send_at_once=True)
def alert(): ...


@pytest.fixture(autouse=True)
def _acme():
    with tenant("acme"):
        yield


WAYS = {
    "task": alert.enqueue,
    "key": lambda: alert.using(unique_key=1).enqueue(),
    "enqueue": lambda: runs.enqueue(alert),
    "many": lambda: runs.enqueue_many([NewRun.of(alert)]),
}


@pytest.mark.parametrize("way", WAYS)
def test_it_outlasts_a_rollback_that_discards_other_runs(way):
    with transaction.atomic():
        add.enqueue(1)
        WAYS[way]()
        transaction.set_rollback(True)

    assert [(each.lease.task_path, each.lease.tenant_id) for each in drain()] == [(alert.module_path, "acme")]


@pytest.mark.parametrize("way", WAYS)
def test_it_is_committed_on_an_alias_without_autocommit(way, monkeypatch):
    with transaction.atomic(), monkeypatch.context() as patch:
        patch.setitem(connection.settings_dict, "AUTOCOMMIT", False)
        WAYS[way]()
        transaction.set_rollback(True)

    assert len(enqueued(alert)) == 1


@pytest.mark.parametrize(
    "fail",
    [
        lambda: Run.objects.create(task_path="x", tenant_id=""),
        lambda: connection.cursor().execute("SELECT 1/0"),
    ],
    ids=["model", "cursor"],
)
def test_a_duplicate_can_be_sent_from_a_broken_transaction(fail):
    first = WAYS["key"]()
    with transaction.atomic():
        with pytest.raises(DatabaseError):
            fail()
        assert WAYS["key"]().id == first.id


def test_it_can_be_sent_from_a_broken_transaction():
    with transaction.atomic():
        with pytest.raises(IntegrityError):
            Run.objects.create(task_path="x", tenant_id="")
        alert.enqueue()

    assert len(enqueued(alert)) == 1


@pytest.mark.slow
@pytest.mark.parametrize("way", ["task", "many"])
def test_it_does_not_wait_for_ever_for_a_lock_of_its_caller(way):
    with transaction.atomic():
        connection.cursor().execute("LOCK tenantfair_run")
        with pytest.raises(OperationalError, match="lock timeout"):
            WAYS[way]()


def test_it_is_not_committed_together_with_other_runs():
    with pytest.raises(InvalidRun, match="send_at_once"):
        runs.enqueue_many([NewRun.of(alert), NewRun.of(add, 1)])
    assert enqueued() == []


@pytest.mark.django_db
def test_it_stays_inside_a_test_case():
    with transaction.atomic():
        alert.enqueue()
        assert len(enqueued(alert)) == 1
        transaction.set_rollback(True)

    assert enqueued() == []
