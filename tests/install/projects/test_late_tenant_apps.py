"""A shared app joins `TENANT_APPS` after the first customers, and the manual's commands end their wait."""

import re
import shlex

import pytest

from tests.install.projects.project import project_of
from tests.support.docs_pages import DOCS, blocks, section

pytestmark = pytest.mark.slow

PAGE = DOCS / "reference/tenants.md"
(REMEDY,) = (each for each in blocks(PAGE) if "zero --fake" in each.text)
FILES = {
    "settings.py": """
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        SHARED_APPS = ["django_tenants", "customers", *INSTALLED_APPS]
        SHARED_APPS += [f"django.contrib.{app}" for app in ("contenttypes", "sessions", "sites")]
        TENANT_APPS = ["django.contrib.redirects"]  # which depends on `sites`
        INSTALLED_APPS = SHARED_APPS + TENANT_APPS
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
    """,
    "with_sessions.py": 'from settings import *\nTENANT_APPS.append("django.contrib.sessions")',
    "with_sites.py": 'from settings import *\nTENANT_APPS.append("django.contrib.sites")',
    "customers/__init__.py": "",
    "customers/models.py": """
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
    """,
    "scenes.py": """
        from datetime import timedelta
        from django.core.management import call_command
        from django.db import connection
        from django.db.models.functions import Now
        from customers.models import Customer
        from tenantfair import policy, runs, task
        from tenantfair.models import Run
        from tenantfair.testing import drain

        @task
        def idle(): ...

        def create_acme():
            Customer.objects.create(schema_name="acme")
            policy.synchronize()

        def migrate_and_work():
            call_command("migrate_schemas", verbosity=0)
            run_id = idle.using(tenant="acme").enqueue().id
            drain()
            Run.objects.update(wake_at=Now() + timedelta(hours=1))
            return [runs.explain(run_id).advice, runs.get(run_id).errors[-1]["traceback"]]

        def resume_and_work():
            policy.resume("acme")
            Run.objects.update(wake_at=Now())
            return [type(outcome).__name__ for outcome in drain()]

        def schemas_with_sessions():
            with connection.cursor() as cursor:
                cursor.execute("SELECT schemaname FROM pg_tables WHERE tablename = 'django_session'")
                return sorted(name for (name,) in cursor)
    """,
}


@pytest.fixture
def project(tmp_path):
    with project_of(tmp_path, FILES) as project:
        project.manage("makemigrations", "customers")
        project.manage("migrate_schemas", "--shared")
        project.evaluate("create_acme")
        yield project


def steps(app):
    return [shlex.split(command.replace("sessions", app))[2:] for command in REMEDY.commands]


def test_the_explanation_leads_to_the_commands_that_end_the_wait(project):
    advice, error = project.evaluate("migrate_and_work", "with_sessions")
    (heading,) = re.findall("“(.+)”", advice)
    assert REMEDY.text in section(PAGE, heading)
    assert "django_session" in error

    for step in steps("sessions"):
        project.manage(*step, settings="with_sessions")

    assert project.evaluate("resume_and_work", "with_sessions") == ["Completed"]
    assert project.evaluate("schemas_with_sessions") == ["acme", "public"]


def test_the_apps_that_depend_on_it_are_recorded_again(project):
    assert "django_site" in project.evaluate("migrate_and_work", "with_sites")[1]
    *first, last = steps("sites")

    for step in (*first, [*last, "sites"], [*last, "--fake"], [*last, "--check"]):
        project.manage(*step, settings="with_sites")

    assert project.evaluate("resume_and_work", "with_sites") == ["Completed"]


def test_without_fake_the_table_of_public_is_dropped(project):
    _, forget, _ = steps("sessions")
    forget.remove("--fake")

    project.manage(*forget, settings="with_sessions")

    assert project.evaluate("schemas_with_sessions") == []
