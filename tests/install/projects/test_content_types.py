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
        TENANTFAIR |= {"CELERY": {"APP": "jobs.app"}}
    """,
    "own_switch.py": """
        from settings import *
        TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}
        TASKS["default"]["OPTIONS"] = {"tenant": "tenantfair.contrib.django_tenants.current"}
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
        from functools import partial
        from itertools import product
        from threading import Barrier, Thread
        from unittest.mock import patch
        from asgiref.sync import async_to_sync, sync_to_async
        from celery import Celery
        from django.contrib.contenttypes.models import ContentType
        from django.core.exceptions import SynchronousOnlyOperation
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
            started = Thread(target=schema_context(current_tenant())(look))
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

        ALL_LOOKED, ALL_SWITCHED = Barrier(2, timeout=60), Barrier(2, timeout=60)

        def switch_in_between():
            ALL_LOOKED.wait()
            if connection.schema_name == "globex":
                visit_public()
            ALL_SWITCHED.wait()

        @task
        async def beside_a_switch():
            await sync_to_async(own_id)()
            await sync_to_async(switch_in_between)()
            if current_tenant() == "acme":
                SEEN["acme"] = own_id()

        def id_or_error():
            try:
                return own_id()
            except SynchronousOnlyOperation:
                return "raises"

        def look_in(schema):
            with schema_context(schema):
                return own_id()

        def stay_in(schema):
            connection.set_schema(schema)
            return own_id()

        async def with_a_pool(job, looks_in_child, executor):
            await sync_to_async(job, thread_sensitive=False, executor=executor)()
            if executor:  # its thread goes on with another customer
                busy, done = Barrier(2, timeout=60), Barrier(2, timeout=60)
                executor.submit(lambda: (stay_in("globex"), busy.wait(), done.wait()))
                busy.wait()
            if looks_in_child:
                await asyncio.gather(sync_to_async(own_id)())
            found = id_or_error()
            if executor:
                done.wait()
            return found

        @task
        def with_pools():
            visits = [partial(way, schema) for way in (look_in, stay_in) for schema in ("public", "globex")]
            for job, looks_in_child, is_shared in product([own_id, *visits], (False, True), (False, True)):
                with ThreadPoolExecutor(1) if is_shared else nullcontext() as executor:
                    SEEN[len(SEEN)] = async_to_sync(with_a_pool)(job, looks_in_child, executor)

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
            drain()
            return jobs.SEEN

        def beside_a_switch():
            return [side_by_side(jobs.beside_a_switch.enqueue, event_loop=each) for each in (False, True)]

        def after_pools():
            jobs.with_pools.using(tenant="acme").enqueue()
            drain()
            return list(jobs.SEEN.values())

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


def test_a_coroutine_keeps_what_it_has_looked_up_while_another_task_switches_schemas(project):
    assert project.evaluate("beside_a_switch") == [{"acme": IDS["acme"]}] * 2


def test_whatever_a_pools_thread_does_a_loop_gets_its_own_id_or_an_error(project):
    seen = project.evaluate("after_pools")

    assert (len(seen), set(seen) - {"raises", IDS["acme"]}) == (20, set())
