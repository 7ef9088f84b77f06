"""What a project's first tests try works without preparation."""

import pytest
from django.db import connection, transaction

from tenantfair import policy, runs, task
from tenantfair.compat import InvalidTask
from tenantfair.exceptions import NotInitialized
from tenantfair.models import AuditEntry, Policy
from tenantfair.testing import drain, enqueued

pytestmark = pytest.mark.django_db


@task(takes_context=True)
def notify(context, endpoint_id, event=None):
    pass


@pytest.mark.parametrize(
    ("args", "kwargs"), [([1, "x"], {}), ([1], {"event": "x"}), ([], {"endpoint_id": 1, "event": "x"})]
)
def test_arguments_match_by_position_or_by_name(args, kwargs):
    notify.using(tenant="acme").enqueue(*args, **kwargs)
    assert enqueued(notify, args=[1, "x"])
    assert enqueued(notify, args=[1], kwargs={"event": "x"})
    assert enqueued(notify, kwargs={"endpoint_id": 1, "event": "x"})
    assert not enqueued(notify, args=[True, "x"])
    assert not enqueued(notify, args=[1], kwargs={})


def test_using_refuses_tenant_id_and_names_its_own_keyword():
    with pytest.raises(InvalidTask, match="pass tenant"):
        notify.using(tenant_id="acme")


def test_limits_can_be_inspected_before_any_worker():
    policy.put_override("acme", 2)
    assert policy.inspect("acme").cap == 2


def test_a_run_is_explained_under_those_limits():
    policy.put_override("acme", 2)
    *_, third = (notify.using(tenant="acme").enqueue(1) for _ in range(3))
    assert runs.explain(third.id).ahead == 2


@pytest.mark.parametrize(
    "access", ["TestCase", pytest.param("autocommit", marks=pytest.mark.django_db(transaction=True))]
)
def test_reads_go_by_the_settings_and_store_nothing(settings, access):
    assert connection.in_atomic_block == (access == "TestCase")
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DEFAULT_MAX_ACTIVE_RUNS": 7}
    *_, third = (notify.using(tenant="acme").enqueue(1) for _ in range(3))
    before = list(Policy.objects.values()), AuditEntry.objects.count()

    found = policy.inspect("acme")

    assert (found.cap, found.queued, found.mode) == (7, 3, "tenant_fair")
    assert runs.explain(third.id).ahead == 2
    assert not runs.explain_tenant("acme").is_legacy
    assert (list(Policy.objects.values()), AuditEntry.objects.count()) == before
    assert len(drain()) == 3


def test_a_session_that_cannot_write_learns_that_no_worker_has_started():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")
        with pytest.raises(NotInitialized):
            policy.inspect("acme")
        transaction.set_rollback(True)
