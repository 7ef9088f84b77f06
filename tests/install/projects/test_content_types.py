"""With django-tenants, tasks that run side by side get the content types of their own schemas."""

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow

FILES = {
    "settings.py": """
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        TENANT_APPS = ["django.contrib.contenttypes"]
        INSTALLED_APPS = SHARED_APPS = ["django_tenants", "customers", *TENANT_APPS, *INSTALLED_APPS]
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
        TENANTFAIR |= {"THREADS_INHERIT_SCHEMA": True, "CELERY": {"APP": "jobs.app"}}
    """,
    "own_switch.py": """
        from settings import *
        TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}
    """,
    "customers/__init__.py": "",
    "customers/models.py": """
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
    """,
    "jobs.py": """
        import asyncio, os
        from concurrent.futures import ThreadPoolExecutor
        from contextlib import nullcontext
        from threading import Barrier, Thread
        from unittest.mock import patch
        from asgiref.sync import async_to_sync, sync_to_async
        from celery import Celery
        from django.contrib.contenttypes.models import ContentType
        from django.db import connection
        from django_tenants.utils import schema_context
        from tenantfair import task
        from tenantfair.tenants import current_tenant

        app = Celery(broker="tenantfair://")
        BOTH, SEEN = Barrier(2, timeout=60), {}

        def look():
            # acme fills the cache once both have switched, because a switch clears it.
            for schema in ("acme", "globex"):
                BOTH.wait()
                if connection.schema_name == schema:
                    SEEN[schema] = ContentType.objects.get_for_model(ContentType).pk
            BOTH.wait()

        @task
        def plain():
            look()

        @task
        async def coroutine():
            await sync_to_async(look)()

        @task
        def thread():
            started = Thread(target=look)
            started.start()
            started.join()

        @task
        def pool():
            with ThreadPoolExecutor(1) as executor:
                executor.submit(look).result()

        @task
        def switching():
            with schema_context(current_tenant()):
                look()

        def own_id():
            return ContentType.objects.get_for_model(ContentType).pk

        async def in_loop(switch_to=None):
            with schema_context(switch_to) if switch_to else nullcontext():
                return own_id()

        async def after_a_query():
            await sync_to_async(own_id)()
            return own_id()

        def visit_public():
            with schema_context("public"):
                pass

        async def after_gather():
            await sync_to_async(visit_public, thread_sensitive=False)()
            await asyncio.gather(sync_to_async(own_id)())
            return own_id()

        @task
        def with_loops():
            SEEN["after gather"] = async_to_sync(after_gather)()
            with schema_context("public"):
                SEEN["in public"] = async_to_sync(after_gather)() == own_id() != SEEN["after gather"]
            SEEN["after a query"] = async_to_sync(after_a_query)()
            own_id()  # a loop can only read what is cached
            SEEN["asyncio.run"] = asyncio.run(in_loop())
            with patch.dict(os.environ, DJANGO_ALLOW_ASYNC_UNSAFE="1"):
                SEEN["unsafe"] = asyncio.run(in_loop())
                SEEN["unsafe, in globex"] = asyncio.run(in_loop("globex"))
            SEEN["afterwards"] = own_id()

        @app.task
        def of_celery():
            look()
    """,
    "scenes.py": """
        from django.contrib.contenttypes.models import ContentType
        import jobs
        from customers.models import Customer
        from tenantfair.tenants import tenant
        from tenantfair.testing import drain
        from tenantfair.worker import Worker

        def create_tenants():
            for schema, number in (("acme", 1001), ("globex", 1002)):
                with Customer.objects.create(schema_name=schema):
                    ContentType.objects.filter(model="contenttype").update(id=number)

        def side_by_side(send, **options):
            jobs.SEEN.clear()
            for schema in ("acme", "globex"):
                with tenant(schema):
                    send()
            Worker(until_idle=True, concurrency=2, reserve=0, **options).run()
            return dict(jobs.SEEN)

        def of_each_kind():
            kinds = (jobs.plain, jobs.coroutine, jobs.thread, jobs.pool)
            return {each.name: side_by_side(each.enqueue) for each in kinds} | {
                "event loop": side_by_side(jobs.coroutine.enqueue, event_loop=True),
                "Celery": side_by_side(jobs.of_celery.delay),
            }

        def in_loops_of_a_task():
            jobs.with_loops.using(tenant="acme").enqueue()
            drain()  # a worker's own threads would clear the cache when they connect
            return jobs.SEEN

        def switched_by_the_task():
            return side_by_side(jobs.switching.enqueue)
    """,
}
IDS = {"acme": 1001, "globex": 1002}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("content_types"), FILES) as project:
        project.manage("makemigrations", "customers")
        project.manage("migrate_schemas", "--shared")
        project.evaluate("create_tenants")
        yield project


def test_every_kind_of_task_gets_the_ids_of_its_schema(project):
    kinds = ("plain", "coroutine", "thread", "pool", "event loop", "Celery")

    assert project.evaluate("of_each_kind") == dict.fromkeys(kinds, IDS)


def test_a_task_that_switches_schemas_itself_gets_their_ids(project):
    assert project.evaluate("switched_by_the_task", settings="own_switch") == IDS


def test_an_event_loop_that_a_task_starts_gets_the_ids_of_the_schema_that_its_queries_use(project):
    own = dict.fromkeys(("after gather", "after a query", "asyncio.run", "unsafe", "afterwards"), IDS["acme"])
    others = {"in public": True, "unsafe, in globex": IDS["globex"]}

    assert project.evaluate("in_loops_of_a_task") == own | others
