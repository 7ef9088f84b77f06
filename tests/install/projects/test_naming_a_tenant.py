"""In each way in which the manual lets a project name its tenant, one customer cannot act for the others."""

import pytest

from tests.install.projects.project import project_of
from tests.support.docs_pages import DOCS, blocks

pytestmark = pytest.mark.slow

(CLOSING,) = (each.text for each in blocks(DOCS / "tasks/tenants.md") if "def close_account" in each.text)
OWN, REFUSED = ["acme"], "refused"
# For each way: its backend, the blocks around the view, how it sends a run for acme, and whose runs
# `tenant_id=current_tenant()` selects.
WAYS = {
    "using()": ("PLAIN", "", "with_using", REFUSED),
    "tenant()": ("PLAIN", "block", "enqueue", OWN),
    "a running task": ("PLAIN", "running", "enqueue", OWN),
    "the middleware": ("PLAIN", "request", "enqueue", OWN),
    "the middleware, for a user without a tenant": ("PLAIN", "stranger", "with_using", REFUSED),
    "own tenancy code": ("OWN_CODE", "account", "enqueue", REFUSED),
    "Celery's TENANT": (None, "", "with_argument", REFUSED),
    "Celery's TENANT, with the middleware": (None, "request", "with_argument", OWN),
    "django-tenants' backend": ("SCHEMAS", "schema", "enqueue", REFUSED),
    "django-tenants' backend, with Celery": ("SCHEMAS", "schema", "delay", REFUSED),
    "django-tenants' backend, in a task": ("SCHEMAS", "running", "enqueue", OWN),
    "django-tenants and OPTIONS": ("OWN_SWITCH", "schema", "enqueue", REFUSED),
    "django-tenants and using()": ("PLAIN", "schema", "with_using", REFUSED),
    "django-tenants and Celery's TENANT": (None, "schema", "with_argument", REFUSED),
    "django-tenants and the middleware": ("PLAIN", "schema request", "enqueue", OWN),
    "django-tenants, for staff without a tenant": ("PLAIN", "schema staff", "with_using", REFUSED),
}
FILES = {
    "settings.py": """
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        TENANT_APPS = ["django.contrib.contenttypes"]
        INSTALLED_APPS = SHARED_APPS = ["django_tenants", "customers", *TENANT_APPS, *INSTALLED_APPS]
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
        TENANTFAIR["CELERY"] = {"APP": "jobs.app", "TENANT": "jobs.tenant_of"}
        TENANTFAIR["TENANT_FROM_REQUEST"] = "jobs.account_of"
    """,
    "customers/__init__.py": "",
    "customers/models.py": """
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
    """,
    "customers/closing.py": CLOSING,
    "jobs.py": """
        from contextvars import ContextVar
        from celery import Celery
        from django.db import connection
        from tenantfair import task

        app = Celery(broker="tenantfair://", backend="tenantfair://")
        account, views = ContextVar("account", default=None), []
        current_account = account.get

        def tenant_of(name, args, kwargs):
            return kwargs.get("account")

        def account_of(request):
            return request.user.account_id

        def schema():
            return connection.schema_name

        @task
        def export(): ...

        @task
        def call_view():
            return views.pop()()

        @task
        async def send_from_loop():
            mail.delay()

        @app.task
        def mail(*args, account=None): ...
    """,
    "scenes.py": f"WAYS = {WAYS!r}\n"
    + """
from contextvars import copy_context
from functools import partial
from types import SimpleNamespace
from asgiref.sync import async_to_sync, sync_to_async
from celery import chord, group
from django.db import transaction
from django.http import HttpRequest, HttpResponse
from django.test import override_settings
from django.utils import timezone
from django_tenants.utils import schema_context, schema_exists
import jobs
from customers.closing import close_account, rename_account
from customers.models import Customer
from tenantfair import runs
from tenantfair.exceptions import InvalidTenant
from tenantfair.middleware import TenantMiddleware
from tenantfair.models import PeriodicTask, Run
from tenantfair.tenants import current_tenant, tenant
from tenantfair.testing import drain

PLAIN = {"BACKEND": "tenantfair.backend.TenantFairBackend"}
OWN_CODE = PLAIN | {"OPTIONS": {"tenant": "jobs.current_account"}}
OWN_SWITCH = PLAIN | {"OPTIONS": {"tenant": "jobs.schema"}}
SCHEMAS = {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}
DJANGOS = {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"}

def create_tenants():
    for name in ("acme", "globex"):
        Customer(schema_name=name).save(verbosity=0)

def enqueue(): return jobs.export.enqueue().id
def with_using(): return jobs.export.using(tenant="acme").enqueue().id
def delay(): return jobs.mail.delay().id
def with_argument(): return jobs.mail.delay(account="acme").id

def block(view):
    with tenant("acme"):
        return view()

def schema(view):
    with schema_context("acme"):
        return view()

def account(view):
    jobs.account.set("acme")
    return view()

def running(view):
    jobs.views.append(view)
    jobs.call_view.using(tenant="acme").enqueue()
    return drain()[0].result

def request(view, account_id="acme", is_staff=False):
    seen, made = [], HttpRequest()
    made.user = SimpleNamespace(pk=1, is_authenticated=True, is_staff=is_staff, account_id=account_id)
    TenantMiddleware(lambda _: seen.append(view()) or HttpResponse())(made)
    return seen[0]

stranger, staff = partial(request, account_id=None), partial(request, account_id=None, is_staff=True)

def selected(action, state, tenant_id):
    bulk = Run.objects.filter(queue_name="bulk")
    with transaction.atomic():
        if state == "failed":
            bulk.update(status=state, wake_at=None, finished_at=timezone.now())
        before = dict(bulk.values_list("tenant_id", "status"))
        try:
            action(tenant_id=tenant_id, queue="bulk")
        except InvalidTenant:
            found = "refused"
        else:
            after = bulk.values_list("tenant_id", "status")
            found = sorted(name for name, status in after if status != before[name])
        transaction.set_rollback(True)
    return found

def view(send):
    sent_for = runs.get(send()).tenant_id
    actions = [(runs.cancel_many, "running"), (runs.retry_many, "failed")]
    return [sent_for, *(selected(*each, name) for name in (current_tenant(), sent_for) for each in actions)]

def in_each_way():
    found = {}
    for name, (backend, around, send, _) in WAYS.items():
        Run.objects.all().delete()
        for each in ("acme", "globex"):
            runs.enqueue(jobs.export, tenant_id=each, run_after=timezone.now().replace(year=3000))
        Run.objects.update(queue_name="bulk")
        call = partial(view, globals()[send])
        for wrapper in reversed(around.split()):
            call = partial(globals()[wrapper], call)
        with override_settings(TASKS={"default": globals()[backend or "DJANGOS"]}):
            found[name] = copy_context().run(call)
    Run.objects.all().delete()
    return found

def from_loops():
    Run.objects.all().delete()

    async def named():
        await sync_to_async(jobs.mail.delay)()
        jobs.mail.delay(account="acme")
        chord([jobs.mail.s(account="acme")], jobs.mail.s(account="acme"))()
        for scope in (tenant("acme"), schema_context("acme")):
            with scope:
                jobs.mail.delay()

    async def unnamed():
        mail = jobs.mail.s
        for each in (mail(), group(mail(account="acme"), mail()), mail() | mail()):
            try:
                each.delay()
            except InvalidTenant as error:
                refused.append("sync_to_async" in str(error))

    def of_a_task():
        jobs.send_from_loop.using(tenant=runs.TENANTLESS).enqueue()
        drain()

    found, refused = [], []
    for send in (async_to_sync(named), of_a_task, async_to_sync(unnamed)):
        with schema_context("acme"):
            send()
        found.append(list(set(Run.objects.values_list("tenant_id", flat=True))))
        Run.objects.all().delete()
    return [*found, refused]

def work_of(name):
    return [Run.objects.filter(tenant_id=name).count(), PeriodicTask.objects.filter(tenant=name).count()]

def with_work(name):
    (customer := Customer(schema_name=name)).save(verbosity=0)
    jobs.export.using(tenant=name, run_after=timezone.now().replace(year=3000)).enqueue()
    PeriodicTask.objects.create(name="report", tenant=name, task="jobs.export", cron="0 6 * * *")
    return customer

def close_and_rename():
    closed, renamed, other = map(with_work, ("initech", "hooli", "stark"))
    close_account(closed)
    rename_account(renamed, "umbrella")
    schemas = [schema_exists(name) for name in ("initech", "hooli", "umbrella")]
    return [schemas, *map(work_of, ("initech", "hooli", "stark"))]

def close_beside_a_running_task():
    from unittest.mock import patch
    from tenantfair import claim, policy

    customer = with_work("wayne")
    jobs.export.using(tenant="wayne").enqueue()
    policy.synchronize()
    claim.claim_due(1)
    with patch.object(runs, "remove_tenant", partial(runs.remove_tenant, timeout=0)):
        try:
            close_account(customer)
        except RuntimeError:
            return schema_exists("wayne")
""",
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("naming"), FILES) as project:
        project.manage("makemigrations", "customers")
        project.manage("migrate_schemas", "--shared")
        project.evaluate("create_tenants")
        yield project


def test_a_bulk_action_never_selects_another_customers_runs(project):
    expected = {name: ["acme", selected, selected, OWN, OWN] for name, (*_, selected) in WAYS.items()}

    assert project.evaluate("in_each_way") == expected


def test_an_event_loop_sends_no_task_for_public_unless_it_names_a_tenant(project):
    named, of_a_task, unnamed, refused = project.evaluate("from_loops")

    assert (named, None in of_a_task, unnamed, refused) == (["acme"], True, [], [True] * 3)


def test_the_manuals_recipes_leave_no_work_to_the_next_customer_of_that_name(project):
    assert project.evaluate("close_and_rename") == [[False, False, True], [0, 0], [0, 0], [1, 1]]


def test_the_manuals_recipe_keeps_the_schema_while_a_task_runs(project):
    assert project.evaluate("close_beside_a_running_task") is True
