"""Where a backend knows the customer and `current_tenant()` does not, `tenant_id=None` selects no run."""

from contextvars import ContextVar
from io import StringIO
from types import SimpleNamespace

import pytest
from django.contrib.auth.models import AnonymousUser, User
from django.core.management import call_command
from django.db import DataError, connection, transaction

from tenantfair import runs
from tenantfair.exceptions import InvalidTenant
from tenantfair.middleware import TenantMiddleware
from tenantfair.models import AuditEntry, Run
from tenantfair.tenants import current_tenant, tenant
from tests.support.factories import run_in, snapshot
from tests.support.tasks import echo

pytestmark = [
    pytest.mark.django_db,
    pytest.mark.parametrize(("action", "state"), [(runs.cancel_many, "queued"), (runs.retry_many, "failed")]),
]


@pytest.fixture(autouse=True)
def of_two_tenants(state):
    for tenant_id in ("acme", "globex"):
        run_in(state, tenant_id=tenant_id, task_path=echo.module_path)


@pytest.fixture
def name_by(settings):
    """Return a function that gives an entry of TASKS a callable as its OPTIONS["tenant"]."""

    def configure(source, alias="default"):
        settings.TASKS = settings.TASKS | {alias: settings.TASKS["default"] | {"OPTIONS": {"tenant": source}}}

    return configure


@pytest.mark.parametrize("alias", ["default", "second"])
@pytest.mark.parametrize("filters", [{"task": echo}, {"queue": "default"}, {"task": echo, "dry_run": True}])
def test_none_is_refused_while_a_backend_names_a_customer(action, name_by, alias, filters):
    name_by(lambda: "acme", alias)
    before = list(map(snapshot, Run.objects.order_by("pk"))), AuditEntry.objects.count()

    with pytest.raises(InvalidTenant, match="leave tenant_id out") as refusal:
        action(tenant_id=current_tenant(), **filters)

    assert (list(map(snapshot, Run.objects.order_by("pk"))), AuditEntry.objects.count()) == before
    assert "acme" not in str(refusal.value)


def no_account(request):
    if request.user.is_authenticated:
        raise User.DoesNotExist


def test_staff_without_an_account_are_refused_too(action, name_by, settings, rf):
    name_by(lambda: "acme")
    settings.TENANTFAIR = settings.TENANTFAIR | {"TENANT_FROM_REQUEST": f"{__name__}.no_account"}
    request = rf.get("/")
    request.user = AnonymousUser()

    def view(request):
        request.user = User(pk=1, is_staff=True)
        return action(tenant_id=current_tenant(), task=echo)

    with pytest.raises(InvalidTenant, match="names a tenant"):
        TenantMiddleware(view)(request)


@pytest.mark.parametrize(
    ("filters", "changed"),
    [({}, 2), ({"tenant_id": "acme"}, 1), ({"tenant_id": None, "task": echo.using(tenant="acme")}, 1)],
)
def test_other_calls_work_beside_a_customer(action, name_by, filters, changed):
    name_by(lambda: "acme")

    assert action(**{"task": echo} | filters).changed == changed


@pytest.mark.parametrize(
    "source", [lambda: None, lambda: "", lambda: runs.TENANTLESS, ContextVar("unset").get]
)
def test_none_means_all_while_the_callable_names_nobody_or_raises(action, name_by, source):
    name_by(source)

    assert action(tenant_id=None, task=echo).changed == 2


def test_a_failed_query_of_the_callable_does_not_abort_the_callers_transaction(action, name_by):
    name_by(lambda: connection.cursor().execute("SELECT name FROM a_table_of_customers_only"))

    assert action(tenant_id=None, task=echo).changed == 2


def test_a_transaction_that_has_failed_does_not_prevent_the_refusal(action, name_by):
    name_by(lambda: "acme")

    with transaction.atomic():
        with pytest.raises(DataError):
            connection.cursor().execute("SELECT 1 / 0")
        with pytest.raises(InvalidTenant):
            action(tenant_id=None, task=echo)
        transaction.set_rollback(True)


def test_the_public_schema_is_no_customer(action, name_by, monkeypatch):
    name_by(lambda: "public")
    with pytest.raises(InvalidTenant):
        action(tenant_id=None, task=echo)

    monkeypatch.setattr(
        "tenantfair.runs.actions.bulk.tenant_connection", lambda: SimpleNamespace(schema_name="public")
    )
    assert action(tenant_id=None, task=echo).changed == 2


def test_none_is_refused_in_a_customers_schema_whatever_the_backend(action, monkeypatch):
    in_acme = SimpleNamespace(schema_name="acme")
    monkeypatch.setattr("tenantfair.runs.actions.bulk.tenant_connection", lambda: in_acme)

    with pytest.raises(InvalidTenant, match="leave tenant_id out"):
        action(tenant_id=current_tenant(), task=echo)


def test_a_none_that_cannot_come_from_the_current_tenant_means_all(action, name_by):
    name_by(lambda: "acme")

    with tenant("acme"):
        assert action(tenant_id=None, task=echo).changed == 2


def test_the_commands_act_on_all_tenants_beside_a_customer(action, name_by):
    name_by(lambda: "acme")
    command = f"tenantfair_{action.__name__.removesuffix('_many')}"

    call_command(command, "--task", echo.module_path, "--no-input", stdout=StringIO(), stderr=StringIO())

    assert action(task=echo, dry_run=True).matched == 0
