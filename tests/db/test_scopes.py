"""No call changes its caller's tenant scope, and receivers have the scope of their run."""

import threading
from contextlib import contextmanager

import pytest
from asgiref.local import Local
from celery.signals import task_revoked
from django.db import connection, transaction
from django.test.utils import override_script_prefix
from django.urls import reverse
from django.utils import timezone, translation
from django_multitenant.utils import get_current_tenant, set_current_tenant
from django_scopes import get_scope, scope

from tenantfair import leases, policy, runs
from tenantfair.backend import TenantFairBackend
from tenantfair.compat import signals
from tenantfair.immediate import ImmediateBackend
from tenantfair.signals import runs_cancelled
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.contrib.celery.conftest import celery_project  # noqa: F401 - a fixture
from tests.contrib.celery.project import note
from tests.support.factories import run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

local = threading.local()


def select(sql, *values):
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {sql}", values)
        return cursor.fetchone()[0]


@contextmanager
def scoped(account):
    def activate(account):
        local.account = account
        set_current_tenant(account)
        select("set_config('shop.account', %s, false)", account)

    activate(account)
    try:
        with scope(account=account):
            yield
    finally:
        activate(None)


def scopes():
    in_session = select("current_setting('shop.account', true)")
    return [get_scope().get("account"), get_current_tenant(), getattr(local, "account", None), in_session]


class Backend(TenantFairBackend):
    attempt_context = staticmethod(scoped)


class Immediate(ImmediateBackend):
    attempt_context = staticmethod(scoped)


@pytest.fixture(autouse=True)
def heard(settings):
    def receiver(**_):
        heard.append(scopes())

    settings.TASKS = {"default": {"BACKEND": f"{__name__}.Backend", "QUEUES": []}}
    policy.synchronize()
    heard = []
    for signal in (sent := (runs_cancelled, task_revoked, signals.task_finished)):
        signal.connect(receiver)
    yield heard
    for signal in sent:
        signal.disconnect(receiver)


def delay():
    with tenant("acme"):
        return note.delay()


def reap():
    run_in("claimed", claim_attempts=99, task_path=echo.module_path)
    policy.put_reaper(enabled=True, dry_run_only=False)
    leases.reap("operator")


CALLS = {
    "cancel": lambda: runs.cancel(runs.enqueue(echo, tenant_id="acme")),
    "cancel_many": lambda: (runs.enqueue(echo, tenant_id="acme"), runs.cancel_many(tenant_id="acme")),
    "cancel_batch": lambda: runs.cancel_batch(runs.enqueue_batch([runs.NewRun(task=echo)], tenant_id="acme")),
    "cancel of a Celery task": lambda: runs.cancel(delay().id),
    "revoke": lambda: delay().revoke(),
    "reap": reap,
}


@pytest.mark.parametrize("own", ["acme", "globex"])
@pytest.mark.parametrize("name", CALLS)
def test_the_caller_and_the_receivers_each_have_their_scope(heard, name, own):
    with scoped(own):
        CALLS[name]()
        assert scopes() == [own] * 4
    assert {account for each in heard for account in each} == {"acme"}


@pytest.mark.parametrize("name", ["cancel", "cancel_delayed"])
def test_a_block_that_has_ended_before_the_commit_is_not_taken_for_the_callers_scope(heard, name):
    run_id = delay().id if name == "cancel_delayed" else runs.enqueue(echo, tenant_id="acme")
    with scoped("globex"), transaction.atomic(), tenant("acme"):
        runs.cancel(run_id)
    assert {account for each in heard for account in each} == {"acme"}


def test_one_cancel_of_the_callers_and_other_tenants_runs_keeps_each_scope(heard):
    for owner in ("acme", "globex", "acme"):
        runs.enqueue(echo, tenant_id=owner)
    with scoped("globex"), tenant("globex"):
        runs.cancel_many(tenant_id=runs.ALL_TENANTS, task=echo)
        assert scopes() == ["globex"] * 4
    assert sorted(heard) == [["acme"] * 4, ["globex"] * 4]


@pytest.mark.parametrize("is_rolled_back", [False, True])
def test_a_revoke_stays_in_the_callers_transaction(heard, is_rolled_back):
    result = delay()
    with scoped("globex"):
        with transaction.atomic():
            result.revoke()
            transaction.set_rollback(is_rolled_back)
        assert scopes()[:3] == ["globex"] * 3
    assert (heard[0], runs.get(result.id).state) == (
        ["acme"] * 4,
        "queued" if is_rolled_back else "cancelled",
    )


@pytest.mark.parametrize("backend", ["Backend", "Immediate"])
def test_a_task_in_the_callers_thread_leaves_it_the_scopes_of_the_libraries(settings, heard, backend):
    settings.TASKS = {"default": {"BACKEND": f"{__name__}.{backend}"}}
    with scoped("globex"):
        echo.using(tenant="acme").enqueue()
        drain()
        assert (scopes()[:2], heard) == (["globex"] * 2, [["acme"] * 4])


@pytest.mark.parametrize("name", [name for name in CALLS if name != "reap"])
def test_receivers_have_the_callers_language_zone_and_prefix_and_cannot_clear_its_local(
    heard, name, monkeypatch
):
    def of_request():
        own.account = None
        return translation.get_language(), timezone.get_current_timezone_name(), reverse("admin:index")

    own = Local()
    own.account = "globex"
    monkeypatch.setitem(globals(), "scopes", of_request)
    with translation.override("de"), timezone.override("Asia/Tokyo"), override_script_prefix("/shop/"):
        CALLS[name]()

    assert (set(heard), own.account) == ({("de", "Asia/Tokyo", "/shop/admin/")}, "globex")
