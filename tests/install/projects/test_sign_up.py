"""With django-tenants, a new customer's run waits for its schema, and never works in `public`."""

import pytest

from tests.install.projects.project import project_of
from tests.support.docs_pages import DOCS, blocks

pytestmark = pytest.mark.slow

(RECIPE,) = (each.text for each in blocks(DOCS / "reference/tenants.md") if "def create_schema" in each.text)
(SIGN_UP,) = (each.text for each in blocks(DOCS / "tasks/tenants.md") if "def sign_up" in each.text)
FILES = {
    "settings.py": """
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        IN_BOTH = ["django.contrib.contenttypes", "django.contrib.auth", "notes"]
        SHARED_APPS = ["django_tenants", "customers", *IN_BOTH, *INSTALLED_APPS]
        TENANT_APPS = [*IN_BOTH, "files"]
        INSTALLED_APPS = [*SHARED_APPS, "files"]
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        TENANT_LIMIT_SET_CALLS = True
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
    """,
    "customers/__init__.py": "",
    "customers/models.py": """
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
    """,
    "customers/tasks.py": RECIPE,
    "customers/sign_up.py": SIGN_UP,
    "notes/__init__.py": "",
    "notes/models.py": """
        from django.db import models
        class Customers(models.Model):
            class Meta:
                managed, db_table = False, "customers_customer"
    """,
    "files/__init__.py": "",
    "files/models.py": """
        from django.db import models
        class File(models.Model): pass
    """,
    "jobs.py": """
        from django.contrib.auth.models import User
        from django.db import connection
        from tenantfair import task

        @task(takes_context=True)
        def create_owner(context, name):
            User.objects.create(username=name, is_superuser=True)
            return context.attempt

        @task
        def idle(): ...
    """,
    "scenes.py": """
        from datetime import timedelta
        from django.contrib.auth.models import User
        from django.core.management import call_command
        from django.db import connection
        from django.db.models.functions import Now
        from django.test.utils import CaptureQueriesContext
        from django_tenants.utils import schema_context
        import jobs
        from customers.models import Customer
        from customers.tasks import sign_up
        from tenantfair import monitoring, runs
        from tenantfair.models import Run
        from tenantfair.monitoring import findings
        from tenantfair.signals import runs_cancelled
        from tenantfair.testing import drain
        from tenantfair.worker import Worker

        def row_only(name):
            Customer.objects.bulk_create([Customer(schema_name=name)])

        def migrate(name, *target):
            call_command("migrate_schemas", *target, schema_name=name, verbosity=0)

        def work():
            Run.objects.exclude(wake_at=None).update(wake_at=Now())
            return [type(outcome).__name__ for outcome in drain()]

        def users(schema):
            with schema_context(schema):
                return list(User.objects.values_list("username", flat=True))

        def problems():
            return [each.kind for each in findings.find(monitoring.read(), None, ["task_not_runnable"])]

        def step_by_step():
            row_only("Acme")
            run_id = jobs.create_owner.using(tenant="Acme").enqueue("ann").id
            seen = {"missing": work(), "problems": problems()}
            Run.objects.filter(run_id=run_id).update(claim_abandons=1000)
            connection.cursor().execute('CREATE SCHEMA "Acme"')
            migrate("Acme", "contenttypes")
            seen |= {"partial": work(), "later problems": problems()}
            Run.objects.filter(run_id=run_id).update(wake_at=Now() + timedelta(hours=1))
            seen["said"] = [str(runs.explain(run_id)), str(runs.explain_tenant("Acme"))]
            migrate("Acme")
            seen["ready"] = work()
            run = runs.get(run_id)
            return seen | {"run": [run.result, run.failures], "users": [users("public"), users("Acme")]}

        def by_the_manual():
            sign_up("globex")
            jobs.create_owner.using(tenant="globex").enqueue("bob")
            Worker(until_idle=True, concurrency=1).run()
            work()
            return [users("public"), users("globex")]

        def after_an_interrupted_attempt():
            from customers.tasks import create_schema

            row_only("stark")
            connection.cursor().execute("CREATE SCHEMA stark")
            migrate("stark", "contenttypes")
            create_schema.using(tenant=runs.TENANTLESS).enqueue("stark")
            work()
            jobs.create_owner.using(tenant="stark").enqueue("tony")
            return [work(), users("public"), users("stark")]

        def in_one_transaction():
            from customers.sign_up import sign_up

            sign_up("hooli", "eve@example.com")
            domains = [each.domain for each in Customer.objects.get(schema_name="hooli").domains.all()]
            return [work(), users("public"), users("hooli"), domains]

        def of_an_existing_tenant():
            Customer(schema_name="initech").save(verbosity=0)
            migrate("initech", "files", "zero")
            migrate("initech", "auth", "0005")
            counts = []
            for tenant in (runs.TENANTLESS, runs.TENANTLESS, "initech", "initech"):
                jobs.idle.using(tenant=tenant).enqueue()
                with CaptureQueriesContext(connection) as queries:
                    assert work() == ["Completed"]
                counts.append(sum(not each["sql"].startswith("SET search_path") for each in queries))
            connection.cursor().execute("DROP SCHEMA initech CASCADE; CREATE SCHEMA initech")
            jobs.idle.using(tenant="initech").enqueue()
            recreated = work()
            runs.cancel_many(tenant_id="initech")
            return [[count - counts[1] for count in counts[2:]], recreated]

        def cancel_beside_a_missing_table():
            Customer(schema_name="wayne").save(verbosity=0)
            connection.cursor().execute("ALTER TABLE wayne.auth_group RENAME TO later")
            runs_cancelled.connect(lambda **_: User.objects.create(username="cy"), weak=False)
            runs.cancel(jobs.idle.using(tenant="wayne").enqueue().id)
            return [users("public"), users("wayne")]
    """,
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("sign_up"), FILES) as project:
        project.manage("makemigrations", "customers", "notes", "files")
        project.manage("migrate_schemas", "--shared")
        yield project


def test_a_run_waits_without_a_failure_until_its_schema_has_the_tables(project):
    seen = project.evaluate("step_by_step")

    assert [seen[step] for step in ("missing", "partial", "ready")] == [["Abandoned"]] * 2 + [["Completed"]]
    assert (seen["run"], seen["users"]) == ([1, 0], [[], ["ann"]])
    assert (seen["problems"], seen["later problems"]) == ([], ["task_not_runnable"])
    assert all("until the tenant's schema has its tables" in sentence for sentence in seen["said"])


def test_the_manuals_sign_up_creates_the_schema_in_a_task(project):
    assert project.evaluate("by_the_manual") == [[], ["bob"]]


def test_the_manuals_task_finishes_a_schema_whose_migration_was_interrupted(project):
    assert project.evaluate("after_an_interrupted_attempt") == [["Completed"], [], ["tony"]]


def test_the_manuals_sign_up_creates_the_first_user_in_the_new_schema(project):
    seen = project.evaluate("in_one_transaction")

    assert seen == [["Completed"], [], ["eve@example.com"], ["hooli.example.com"]]


def test_pending_migrations_hold_up_no_tenant_and_each_attempt_costs_one_query(project):
    (first, second), after_recreation = project.evaluate("of_an_existing_tenant")

    assert (first, second, after_recreation) == (1, 1, ["Abandoned"])


def test_no_receiver_of_a_cancel_is_called_while_a_task_would_wait(project):
    assert project.evaluate("cancel_beside_a_missing_table") == [[], []]
