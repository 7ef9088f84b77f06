"""No error is swallowed that would make an open transaction roll back without an exception."""

import logging
from contextlib import contextmanager

import pytest
from django.contrib.auth.models import AnonymousUser, Group, User
from django.db import DataError, OperationalError, connection, transaction
from django.db.models.functions import Now

from tenantfair import databases, policy, runs, task
from tenantfair.backend import TenantFairBackend
from tenantfair.compat import signals
from tenantfair.execution.poisoned import report_poisoned
from tenantfair.middleware import TenantMiddleware
from tenantfair.models import Run
from tenantfair.policy import placement
from tenantfair.signals import cap_changed, runs_cancelled
from tenantfair.tenants import current_tenant
from tenantfair.testing import drain
from tests.support.db.domains import scratch_domain
from tests.support.factories import claim
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)


def fail_a_query(*_, **__):
    connection.cursor().execute("SELECT 1 / 0")


@pytest.fixture
def failing(request):
    def connect(signal):
        signal.connect(fail_a_query)
        request.addfinalizer(lambda: signal.disconnect(fail_a_query))

    return connect


class InTransaction(TenantFairBackend):
    @contextmanager
    def attempt_context(self, tenant_id):
        with transaction.atomic():
            yield


@task
def write():
    Group.objects.create(name="kept")


@pytest.mark.parametrize("signal", [signals.task_started, signals.task_finished], ids=["start", "end"])
def test_a_receiver_does_not_undo_the_transaction_of_a_backends_context(settings, failing, signal):
    settings.TASKS = {"default": {"BACKEND": f"{__name__}.InTransaction"}}
    failing(signal)
    write.using(tenant="acme").enqueue()

    drain()

    assert (Run.objects.get().status, Group.objects.count()) == ("completed", 1)


@pytest.mark.slow
def test_nor_the_callers_transaction_on_another_database(failing):
    failing(runs_cancelled)
    failing(cap_changed)

    with scratch_domain("tf_second") as alias, transaction.atomic():
        write.call()
        runs.cancel(runs.enqueue(echo, tenant_id="acme", using=alias), using=alias)
        policy.put_override("acme", 3, using=alias)

    assert Group.objects.count() == 1


def test_nor_does_a_receiver_of_a_poisoned_run(failing):
    policy.synchronize()
    runs.enqueue(echo, tenant_id="acme")
    Run.objects.update(claim_attempts=99, wake_at=Now())
    (poisoned,) = claim().poisoned
    failing(signals.task_finished)

    with transaction.atomic():
        write.call()
        report_poisoned(logging.getLogger(__name__), poisoned, None, using="default")

    assert Group.objects.count() == 1


def tenant_of(request):
    return fail_a_query() if request.user.is_authenticated else None


def test_the_requests_function_may_fail_after_a_sign_up_only_outside_a_transaction(settings, rf):
    def sign_up(request):
        request.user = User(username="new")
        return current_tenant()

    def answer(view):
        request = rf.get("/")
        request.user = AnonymousUser()
        return TenantMiddleware(view)(request)

    settings.TENANTFAIR = settings.TENANTFAIR | {"TENANT_FROM_REQUEST": f"{__name__}.tenant_of"}

    assert answer(sign_up) is None
    with pytest.raises(DataError):
        answer(transaction.atomic(sign_up))


def test_so_may_the_map_of_tenants(monkeypatch):
    monkeypatch.setattr(databases, "for_tenant", fail_a_query)

    assert not placement.is_mapped("acme", "second")
    with pytest.raises(DataError), transaction.atomic():
        placement.is_mapped("acme", "second")


def test_a_database_that_is_lost_with_the_callers_writes_is_not_skipped(monkeypatch):
    def action(alias):
        if alias == "default":
            with transaction.atomic():
                connection.cursor().execute("SELECT pg_terminate_backend(pg_backend_pid())")
        return alias

    monkeypatch.setattr(databases, "aliases", lambda using=None: ("default", "second"))
    monkeypatch.setattr(databases, "_failed_at", {})

    with pytest.raises(OperationalError), transaction.atomic():
        databases.search(action)
