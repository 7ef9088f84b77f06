"""A project on django-tenants: with the backend made for it, and with a callable and decorator of its own."""

from __future__ import annotations

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow

FILES = {
    "settings.py": """
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        SHARED_APPS = ["django_tenants", "django.contrib.contenttypes", "customers", *INSTALLED_APPS]
        TENANT_APPS = ["notes"]
        INSTALLED_APPS = SHARED_APPS + TENANT_APPS
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        TENANT_LIMIT_SET_CALLS = True
        CACHES = {"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}}
        CACHES["default"]["KEY_FUNCTION"] = "django_tenants.cache.make_key"
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
    """,
    "recipe_settings.py": """
        from settings import *
        BACKEND = "tenantfair.backend.TenantFairBackend"
        TASKS = {"default": {"BACKEND": BACKEND, "OPTIONS": {"tenant": "recipe.schema_of_connection"}}}
    """,
    "misplaced_settings.py": """
        from settings import *
        SHARED_APPS.remove("tenantfair")
        TENANT_APPS.append("tenantfair")
    """,
    "customers/__init__.py": "",
    "customers/models.py": """
        from django.db import models
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
        class Job(models.Model):
            run = models.ForeignKey("tenantfair.Run", models.CASCADE)
    """,
    "customers/tests.py": """
        from django.test import TestCase
        from django_tenants.utils import schema_context
        from customers.models import Customer
        from notes import tasks
        from notes.models import Note
        from tenantfair.testing import drain

        class SignUp(TestCase):
            def test_a_new_tenant_runs_a_task(self):
                Customer.objects.create(schema_name="initech")
                with schema_context("initech"):
                    Note.objects.create(text="of initech")
                    tasks.read.enqueue()
                self.assertEqual([outcome.result for outcome in drain()], [["of initech", "Customer"]])
    """,
    "notes/__init__.py": "",
    "notes/models.py": """
        from django.db import models
        class Note(models.Model):
            text = models.TextField()
        class Link(models.Model):
            name = models.TextField()
            cascades = models.ForeignKey("tenantfair.Run", models.CASCADE, null=True, related_name="+")
            forgets = models.ForeignKey("tenantfair.Run", models.SET_NULL, null=True, related_name="+")
            protects = models.ForeignKey("tenantfair.Run", models.PROTECT, null=True, related_name="+")
            job = models.ForeignKey("customers.Job", models.CASCADE, null=True)
            schedule = models.ForeignKey("tenantfair.PeriodicTask", models.CASCADE, null=True)
    """,
    "recipe.py": """
        from functools import wraps
        from django.db import connection
        from django_tenants.utils import schema_context
        from tenantfair.runs import TENANTLESS
        from tenantfair.tenants import current_tenant

        def schema_of_connection():
            schema = connection.schema_name
            return TENANTLESS if schema == "public" else schema

        def in_tenant_schema(function):
            @wraps(function)
            def in_schema(*args, **kwargs):
                with schema_context(current_tenant() or "public"):
                    return function(*args, **kwargs)
            return in_schema
    """,
    "notes/tasks.py": """
        from django.db import connection
        from django_tenants.utils import schema_context
        from customers.models import Customer
        from notes.models import Note
        from recipe import in_tenant_schema
        from tenantfair import runs
        from tenantfair.compat import task
        from tenantfair.tenants import tenant

        @task
        def read():
            return [Note.objects.get().text, type(connection.tenant).__name__]

        @task
        async def read_async():
            return [(await Note.objects.aget()).text, connection.schema_name]

        @task
        @in_tenant_schema
        def read_decorated():
            return Note.objects.get().text

        @task
        def where():
            with connection.cursor() as cursor:
                cursor.execute("SELECT current_schema()")
                return cursor.fetchone()[0]

        @task
        def stay_in_acme():
            connection.set_tenant(Customer.objects.get(schema_name="acme"))
            return Note.objects.get().text

        def enqueue_around():
            made = [where.enqueue()]
            for schema in ("globex", "public"):
                with schema_context(schema):
                    made.append(where.enqueue())
            with tenant("globex"):
                made.append(where.enqueue())
            made.append(where.enqueue())
            return [runs.get(result.id, tenant_id=runs.ALL_TENANTS).tenant_id for result in made]

        @task
        def fan_out():
            return enqueue_around()

        @task
        @in_tenant_schema
        def fan_out_decorated():
            return enqueue_around()
    """,
    "notes/threaded.py": """
        import asyncio
        from concurrent.futures import ThreadPoolExecutor
        from threading import Thread
        from asgiref.sync import sync_to_async
        from django.core.cache import cache
        from django_tenants.utils import schema_context
        from notes.models import Note
        from notes.tasks import where
        from tenantfair.compat import task

        POOL = ThreadPoolExecutor(1)
        MEETING = asyncio.Barrier(6)

        @task
        async def meet():
            before = await Note.objects.aexists()
            await asyncio.wait_for(MEETING.wait(), 60)
            return [before, await where.acall()]

        def look(tenant):
            return [where.call(), cache.get_or_set("token", tenant)]

        @task
        async def to_thread(tenant):
            return await asyncio.to_thread(look, tenant)

        @task
        async def executor(tenant):
            return await asyncio.get_running_loop().run_in_executor(POOL, look, tenant)

        @task
        async def insensitive(tenant):
            return await sync_to_async(look, thread_sensitive=False)(tenant)

        @task
        def plain():
            seen = [POOL.submit(where.call).result()]
            def look_or_fail():
                try:
                    seen.append(where.call())
                except Exception as error:
                    seen.append(type(error).__name__)
            thread = Thread(target=look_or_fail)
            thread.start()
            thread.join()
            return seen

        @task
        def pool(tenant):
            with schema_context("public"):
                assert POOL.submit(where.call).result() == "public"
            return POOL.submit(look, tenant).result()
    """,
    "scenes.py": """
        from datetime import timedelta
        from django.conf import settings
        from django.core.management import call_command
        from django.db import connection, transaction
        from django.db.models.signals import post_delete
        from django.utils import timezone
        from django_tenants.utils import schema_context
        from customers.models import Customer, Job
        from notes import tasks, threaded
        from notes.models import Link, Note
        from tenantfair import claim, runs, schema as our_schema
        from tenantfair.compat import signals
        from tenantfair.models import PeriodicTask, Run
        from tenantfair.testing import drain
        from tenantfair.worker import Worker

        def create_tenants():
            for name in ("acme", "globex"):
                Customer.objects.create(schema_name=name)
                with schema_context(name):
                    Note.objects.create(text=f"of {name}")

        def tables_of(schema):
            with connection.cursor() as cursor:
                cursor.execute("SELECT tablename FROM pg_tables WHERE schemaname = %s ORDER BY 1", [schema])
                return [name for (name,) in cursor]

        def create_a_tenant_in_a_transaction():
            with transaction.atomic():
                Customer(schema_name="initech").save(verbosity=0)
                created = tables_of("initech")
                call_command("migrate_schemas", "tenantfair", "zero", schema_name="initech", verbosity=0)
                problems = our_schema.problems("default")
                transaction.set_rollback(True)
            return {"created": created, "problems": problems, "rolled back": tables_of("initech")}

        def run(*pairs):
            made = {}
            for schema, name in pairs:
                with schema_context(schema):
                    made[f"{schema} {name}"] = getattr(tasks, name).enqueue().id
            Worker(until_idle=True, concurrency=1).run()
            views = {key: runs.get(run_id) for key, run_id in made.items()}
            return {key: view.result or view.errors[0]["exception_class_path"] for key, view in views.items()}

        def with_the_backend():
            heard = set()
            def receiver(task_result, **_):
                if task_result.task.name == "read":
                    heard.add(connection.schema_name)
            signals.task_finished.connect(receiver)
            found = run(
                ("acme", "read"), ("globex", "read"), ("globex", "read_async"), ("acme", "fan_out"),
                ("globex", "stay_in_acme"), ("globex", "read_decorated"), ("public", "where"),
                ("gone", "where"),
            )
            with schema_context("acme"):
                tasks.read.enqueue()
            with schema_context("globex"):
                found["drained"] = [drain()[0].result, connection.schema_name]
            return found | {"heard": sorted(heard)}

        def cancel_in_acme():
            from tenantfair.signals import runs_cancelled

            heard = []
            runs_cancelled.connect(lambda **_: heard.append(connection.schema_name), weak=False)
            for tenant in ("acme", runs.TENANTLESS, "globex"):
                runs.enqueue(tasks.where, tenant_id=tenant, unique_key="cancelled")
            with schema_context("acme"):
                runs.cancel_many(tenant_id=runs.ALL_TENANTS, unique_key="cancelled")
                return [heard, connection.schema_name]

        def cancel_with_a_context_that_resets():
            from contextlib import contextmanager
            from tenantfair.contrib.django_tenants import DjangoTenantsBackend

            @contextmanager
            def resetting(backend, tenant_id):
                connection.set_schema(tenant_id or "public")
                yield
                connection.set_schema_to_public()

            DjangoTenantsBackend.attempt_context = resetting
            return cancel_in_acme()

        def with_one_connection():
            settings.DATABASES["default"]["CONN_MAX_AGE"] = None
            settings.TENANT_LIMIT_SET_CALLS = True
            settings.TENANTFAIR |= {"EVENT_LOOP_CONNECTIONS": 1, "DEFAULT_MAX_ACTIVE_RUNS": 3}
            made = [threaded.meet.using(tenant=tenant).enqueue() for tenant in ["acme", "globex"] * 3]
            Worker(until_idle=True, event_loop=True).run()
            return [runs.get(each.id).result for each in made]

        def in_other_threads():
            found = {"acme": [], "globex": []}
            for work in (Worker(until_idle=True).run, Worker(until_idle=True, event_loop=True).run, drain):
                made = [
                    (tenant, each.using(tenant=tenant).enqueue(tenant))
                    for each in (threaded.to_thread, threaded.executor, threaded.insensitive, threaded.pool)
                    for tenant in found
                ]
                work()
                for tenant, result in made:
                    found[tenant].append(runs.get(result.id).result)
            return found | {"afterwards": threaded.POOL.submit(tasks.where.call).result()}

        def in_plain_threads():
            found = []
            for tenant, work in (("acme", Worker(until_idle=True).run), ("globex", drain)):
                made = threaded.plain.using(tenant=tenant).enqueue()
                work()
                found.append(runs.get(made.id).result[1])
            return [found, threaded.POOL.submit(tasks.where.call).result()]

        def enqueue_in_acme():
            with schema_context("acme"):
                tasks.read.enqueue()

        def results():
            return list(Run.objects.values_list("result", flat=True))

        def claim_on_a_new_connection():
            enqueue_in_acme()
            connection.close()
            return len(claim.claim_due(1).leases)

        def linked_runs():
            old = {"status": "completed", "finished_at": timezone.now() - timedelta(days=9)}
            def new():
                return Run.objects.create(tenant_id="old", task_path="a.b", **old)
            for schema in ("acme", "globex"):
                with schema_context(schema):
                    Link.objects.all().delete()
                    for way in ("cascades", "forgets", "protects"):
                        Link.objects.create(name=way, **{way: new()})
                    Link.objects.create(name="job", job=Job.objects.create(run=new()))

        def left():
            found = [Run.objects.filter(tenant_id="old").count(), Job.objects.count()]
            for schema in ("acme", "globex"):
                with schema_context(schema):
                    found.append(sorted(Link.objects.filter(forgets=None).values_list("name", flat=True)))
            return found

        def delete_linked_runs():
            found, heard, age = {}, [], timedelta(days=1)
            def hear(instance, **_):
                heard.append(f"{connection.schema_name} {instance.name}")
            def prune(**options):
                result = runs.prune(older_than=age, **options)
                return [result.deleted, result.protected, connection.schema_name]

            linked_runs()
            post_delete.connect(hear, sender=Link)
            found["dry run"] = prune(dry_run=True), left()[:2], list(heard)
            with schema_context("globex"):
                found["prune"] = prune(tenant_id=runs.ALL_TENANTS), left(), sorted(heard)
            post_delete.disconnect(hear, sender=Link)

            linked_runs()
            settings.TENANTFAIR["RETENTION"] = {"completed": age}
            Worker(until_idle=True).run()
            found["retention"] = left()

            linked_runs()
            found["protected"] = runs.remove_tenant("old").protected, left()
            task = PeriodicTask.objects.create(tenant="old", name="n", task="notes.tasks.where", every=60)
            for schema in ("acme", "globex"):
                with schema_context(schema):
                    Link.objects.filter(name="protects").update(protects=None, schedule=task)
            found["removed"] = runs.remove_tenant("old").removed, left()
            return found

        def with_the_recipe():
            return run(
                ("acme", "stay_in_acme"), ("acme", "where"), ("globex", "where"),
                ("globex", "read_decorated"), ("acme", "fan_out"), ("acme", "fan_out_decorated"),
            )
    """,
}
CREATE_SHARED = """
import scenes
scenes.connection.cursor().execute("CREATE SCHEMA shared")
scenes.call_command("makemigrations", "customers", "notes")
scenes.call_command("migrate_schemas", "--shared")
scenes.create_tenants()
"""
FANNED_OUT = ["acme", "globex", None, "globex", "acme"]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("tenants"), FILES) as project:
        project.manage("makemigrations", "customers", "notes")
        project.manage("migrate_schemas", "--shared")
        project.evaluate("create_tenants")
        yield project


@pytest.mark.parametrize("settings", ["settings", "recipe_settings"])
def test_migrate_schemas_passes_with_tenants(project, settings):
    assert "acme" in project.manage("migrate_schemas", settings=settings).stdout


def test_a_tenant_is_created_and_migrated_back_inside_a_transaction(project):
    assert project.evaluate("create_a_tenant_in_a_transaction") == {
        "created": ["django_migrations", "notes_link", "notes_note"],
        "problems": [],
        "rolled back": [],
    }


@pytest.mark.parametrize("scene", ["cancel_in_acme", "cancel_with_a_context_that_resets"])
def test_a_cancel_is_announced_in_each_runs_schema(project, scene):
    assert project.evaluate(scene) == [["acme", "public", "globex"], "acme"]


def test_a_tenant_is_created_in_a_test_case(project):
    assert "Ran 1 test" in project.manage("test", "customers", "--noinput").stderr


def test_the_app_among_the_tenant_apps_is_reported(project):
    shown = project.manage("check", settings="misplaced_settings", code=1).stderr

    assert "tenantfair.E006" in shown
    assert "tenantfair.E102" in shown


def test_the_backend_runs_each_task_in_the_schema_it_was_enqueued_in(project):
    assert project.evaluate("with_the_backend") == {
        "acme read": ["of acme", "Customer"],
        "globex read": ["of globex", "Customer"],
        "globex read_async": ["of globex", "globex"],
        "acme fan_out": FANNED_OUT,
        "globex stay_in_acme": "of acme",
        "globex read_decorated": "of globex",
        "public where": "public",
        "gone where": "tenantfair.exceptions.InvalidTenant",
        "drained": [["of acme", "Customer"], "globex"],
        "heard": ["acme", "globex"],
    }


def test_the_schema_follows_a_task_into_the_jobs_of_a_thread_pool(project):
    assert project.evaluate("in_other_threads") == {
        "acme": [["acme", "acme"]] * 12,
        "globex": [["globex", "globex"]] * 12,
        "afterwards": "public",
    }


def test_no_thread_keeps_the_schema_of_the_task_that_started_it(project):
    assert project.evaluate("in_plain_threads") == [["InvalidTenant"] * 2, "public"]


def test_coroutines_that_share_one_connection_stay_in_their_schemas(project):
    assert project.evaluate("with_one_connection") == [[True, "acme"], [True, "globex"]] * 3


def test_pruning_and_removal_follow_the_foreign_keys_of_every_schema(project):
    left = [2, 0, ["forgets", "protects"], ["forgets", "protects"]]
    heard = ["acme cascades", "acme job", "globex cascades", "globex job"]
    assert project.evaluate("delete_linked_runs") == {
        "dry run": [[6, 2, "public"], [8, 2], []],
        "prune": [[6, 2, "globex"], left, heard],
        "retention": left,
        "protected": [2, left],
        "removed": [True, [0, 0, ["forgets"], ["forgets"]]],
    }


def test_a_callable_and_a_decorator_of_the_projects_own_work_too(project):
    assert project.evaluate("with_the_recipe", "recipe_settings") == {
        "acme stay_in_acme": "of acme",
        "acme where": "public",
        "globex where": "public",
        "globex read_decorated": "of globex",
        "acme fan_out": FANNED_OUT,
        "acme fan_out_decorated": FANNED_OUT,
    }


def test_runs_start_when_the_public_schema_has_another_name(tmp_path):
    files = FILES | {"settings.py": FILES["settings.py"] + '    PUBLIC_SCHEMA_NAME = "shared"'}
    with project_of(tmp_path, files) as project:
        project.manage("shell", "-c", CREATE_SHARED)
        project.evaluate("enqueue_in_acme")

        said = project.manage("tenantfair_worker", "--batch").stderr

        assert "does not exist" not in said
        assert project.evaluate("results") == [["of acme", "Customer"]]
        assert project.evaluate("claim_on_a_new_connection") == 1
