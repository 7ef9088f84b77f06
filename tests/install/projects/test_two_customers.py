"""With default settings, no customer's work reaches another: each scene writes rows, which must land here."""

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow

# acme and globex play each scene at the same time. This is whose schema gets the rows that it writes.
SCENES = {
    "in_a_block": "own",
    "after_a_decorator": "own",
    "in_a_coroutine": "own",
    "in_own_loop": "own",
    "in_own_loop_in_a_block": "other",
    "enqueued_from_own_loop": "own",
    "sent_from_own_loop": "own",
    "in_a_thread": "own",
    "in_a_threads_loop": "own",
    "in_a_job": "own",
    "in_a_thread_that_outlives_it": "own",
    "in_a_loop_that_outlives_it": "own",
    "on_commit_of_a_block": "other",
    "after_a_bulk_action": "own",
    "after_joining_a_batch": "own",
    "under_pg_variables": "own",
    "celery_by_the_sender": "own",
    "celery_by_the_function": "other",
    "celery_by_a_block": "own",
    "celery_in_own_loop": "own",
    "celery_from_an_async_view": "own",
    "by_anothers_id": "own",
    "receivers_of_an_enqueue": "other",
    "receivers_of_a_failure": "own",
    "receivers_of_a_cancel": "other",
    "receivers_of_a_deleted_customer": None,
    "without_its_table": None,
}
WORKERS = {
    "threads": ["--pool", "threads"],
    "processes": ["--pool", "processes"],
    "event loop": ["--event-loop"],
    "drain()": None,
}
FILES = {
    "settings.py": """
        DATABASES["default"]["CONN_MAX_AGE"] = 0
        DATABASES["plain"] = dict(DATABASES["default"])
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        TENANT_APPS = ["notes"]
        SHARED_APPS = ["django_tenants", "django.contrib.contenttypes", "customers", "notes"]
        INSTALLED_APPS = SHARED_APPS = SHARED_APPS + INSTALLED_APPS
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
        TENANTFAIR = {"CELERY": {"APP": "jobs.app", "TENANT": "jobs.tenant_of"}}
    """,
    "plain.py": """
        from settings import *
        TASKS["second"] = {"BACKEND": "tenantfair.backend.TenantFairBackend"}
    """,
    "too_old.py": """
        from settings import *
        from importlib import metadata
        real = metadata.version
        metadata.version = lambda name: "4.0.1" if name == "django-tenants" else real(name)
    """,
    "only_celery.py": """
        from settings import *
        from celery import Celery
        del TASKS
        app, TENANTFAIR = Celery(broker="tenantfair://"), {"CELERY": {"APP": "only_celery.app"}}
    """,
    "customers/__init__.py": "",
    "customers/models.py": """
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Trial(Customer):
            class Meta:
                proxy = True
        class Domain(DomainMixin): pass
    """,
    "notes/__init__.py": "",
    "notes/models.py": """
        from django.db import models
        class Note(models.Model):
            text = models.TextField()
    """,
    "jobs.py": """
        import asyncio, os, threading, time
        from concurrent.futures import ThreadPoolExecutor
        from functools import partial
        from pathlib import Path
        from unittest.mock import patch
        from asgiref.sync import sync_to_async
        from celery import Celery, Task, signals as celery_signals
        from django.db import connection, connections, transaction
        from django_tenants.utils import schema_context, tenant_context
        from customers.models import Customer
        from notes.models import Note
        from tenantfair import runs, task
        from tenantfair.compat import InvalidTask, TaskResultDoesNotExist, signals
        from tenantfair.exceptions import BatchNotFound, InvalidTenant, RunNotFound
        from tenantfair.models import Batch
        from tenantfair.signals import runs_cancelled
        from tenantfair.tenants import tenant

        app = Celery(broker="tenantfair://", backend="tenantfair://")
        OTHER, MARKS = {"acme": "globex", "globex": "acme"}, Path("marks")
        ENVIRONMENT = threading.Lock()

        def tenant_of(name, args, kwargs):
            return kwargs.get("customer")

        def wait_for(name):
            deadline = time.monotonic() + 60
            while not (MARKS / name).exists():
                assert time.monotonic() < deadline, name
                time.sleep(0.01)

        def meet(text, step=""):
            scene, me = text.split()
            if not (MARKS / "alone").exists():
                (MARKS / f"{scene}{step} {me}").touch()
                wait_for(f"{scene}{step} {OTHER[me]}")

        def refused(error, function, *args, **kwargs):
            try:
                function(*args, **kwargs)
            except error:
                return True
            raise AssertionError("it was not refused")

        def in_thread(function, *args):
            done = []
            (thread := threading.Thread(target=lambda: done.append(function(*args)))).start()
            thread.join()
            assert done, "the thread has failed"

        def write(text):
            Note.objects.create(text=text)

        async def awrite(text):
            await Note.objects.acreate(text=text)
            await asyncio.to_thread(write, text)
            # Cache keys and storages read the loop's own connection.
            await sync_to_async(schema_context(connection.schema_name)(write))(text)

        @task
        def later(text):
            write(text)

        @task
        def play(text):
            meet(text)
            scene, me = text.split()
            globals()[scene](text, me)

        @task
        async def play_coroutine(text):
            await asyncio.to_thread(meet, text)
            await awrite(text)

        @app.task
        def play_celery(text):
            play.call(text)

        @app.task
        def celery_later(text, customer=None):
            write(text)

        def in_a_block(text, me):
            # acme enters first, and leaves first.
            before, after = (0, 1) if me == "acme" else (1, 2)
            for step in range(before):
                meet(text, f"before{step}")
            with Customer.objects.get(schema_name="public"):
                for step in range(before, after + 1):
                    meet(text, f"before{step}")
            for step in range(after + 1, 3):
                meet(text, f"before{step}")
            write(text)

        @schema_context("public")
        def decorated(text):
            meet(text, "inside")

        def after_a_decorator(text, me):
            decorated(text)
            tenant_context(Customer(schema_name="public"))(meet)(text, "again")
            write(text)

        def in_own_loop(text, me):
            asyncio.run(awrite(text))

        celery_in_own_loop = in_own_loop

        def in_own_loop_in_a_block(text, me):
            with schema_context(OTHER[me]):
                asyncio.run(awrite(text))

        def enqueued_from_own_loop(text, me):
            asyncio.run(later.aenqueue(text))

        def sent_from_own_loop(text, me):
            async def send():
                celery_later.delay(text)

            asyncio.run(send())

        def in_a_thread(text, me):
            def work():
                refused(InvalidTenant, write, "unnamed")
                refused((InvalidTask, InvalidTenant), later.enqueue, "unnamed")
                refused(InvalidTenant, in_a_job, "unnamed", me)
                in_thread(refused, InvalidTenant, write, "unnamed")
                with schema_context(me):
                    in_thread(refused, InvalidTenant, write, "unnamed")
                    in_a_job(text, me)
                refused(InvalidTenant, write, "unnamed")
                schema_context(me)(write)(text)

            in_thread(work)

        def in_a_threads_loop(text, me):
            in_thread(refused, InvalidTenant, in_own_loop, "unnamed", me)
            in_thread(schema_context(me)(in_own_loop), text, me)

        def in_a_job(text, me):
            with ThreadPoolExecutor(1) as pool:
                pool.submit(write, text).result()

        def in_a_thread_that_outlives_it(text, me):
            def outlive(customer):
                wait_for(f"ended {me}")
                try:
                    refused(InvalidTenant, write, "too late")
                    refused(InvalidTenant, asyncio.run, awrite("too late"))
                    in_thread(refused, InvalidTenant, write, "too late")
                    with tenant_context(customer):
                        write(text)
                        asyncio.run(awrite(text))
                finally:
                    (MARKS / f"done {me}").touch()

            threading.Thread(target=outlive, args=[connection.tenant]).start()

        @task
        def wake_the_thread(me):
            (MARKS / f"ended {me}").touch()
            wait_for(f"done {me}")

        def in_a_loop_that_outlives_it(text, me):
            async def send():
                celery_later.delay("too late")

            def reuse():
                wait_for(f"ended loop {me}")
                try:
                    refused(InvalidTenant, runner.run, awrite("too late"))
                    refused(InvalidTask, runner.run, later.aenqueue("too late"))
                    refused(InvalidTenant, runner.run, send())
                    runner.run(sync_to_async(schema_context(me)(write))(text))
                finally:
                    (MARKS / f"done loop {me}").touch()

            (runner := asyncio.Runner(loop_factory=asyncio.new_event_loop)).run(Note.objects.acount())
            threading.Thread(target=reuse).start()

        def on_commit_of_a_block(text, me):
            with transaction.atomic(), tenant(OTHER[me]):
                transaction.on_commit(partial(later.enqueue, text))

        def after_a_bulk_action(text, me):
            refused(InvalidTenant, runs.cancel_many, task=play)
            refused(InvalidTenant, runs.retry_many, tenant_id=None, task=play)
            write(text)

        def after_joining_a_batch(text, me):
            batch = Batch.objects.filter(scope_key=OTHER[me]).first()
            refused(BatchNotFound, runs.enqueue_many, [runs.NewRun.of(later, text)], batch_id=batch.pk)
            write(text)

        def under_pg_variables(text, me):
            with ENVIRONMENT, patch.dict(os.environ, PGOPTIONS=f"-c search_path={me},public"):
                Note.objects.using("plain").create(text=text)
            if (MARKS / "alone").exists():  # the tasks of drain() share their caller's connections
                connections["plain"].close()

        def celery_by_the_sender(text, me):
            celery_later.delay(text)

        def celery_by_the_function(text, me):
            celery_later.delay(text, customer=OTHER[me])

        def celery_by_a_block(text, me):
            with tenant(me):
                celery_later.delay(text, customer=OTHER[me])

        class Hooked(Task):
            def on_failure(self, error, task_id, args, kwargs, info):
                write(args[0])

        @app.task(base=Hooked)
        def celery_fails(text):
            raise ValueError

        @app.task
        def errback(request, error, traceback):
            write(request.args[0])

        @task(retry_limit=0)
        def fails(text):
            raise ValueError

        @task
        def announced(text): ...

        def by_anothers_id(text, me):
            result = play.using(tenant=OTHER[me], run_after="1h").enqueue("never")
            refused(TaskResultDoesNotExist, play.get_result, result.id)
            refused(TaskResultDoesNotExist, asyncio.run, play.aget_result(result.id))
            refused(RunNotFound, runs.cancel, result.id)
            runs.cancel(result.id, tenant_id=OTHER[me])
            result.refresh()
            assert result.status == "FAILED"
            write(text)

        def receivers_of_an_enqueue(text, me):
            announced.using(tenant=OTHER[me]).enqueue(text)
            runs.cancel(announced.using(tenant="gone", run_after="1h").enqueue(text).id, tenant_id="gone")
            assert connection.schema_name == me

        def on_enqueued(task_result, **_):
            if task_result.task.name == "announced":
                write(task_result.args[0])

        signals.task_enqueued.connect(on_enqueued)

        def receivers_of_a_failure(text, me):
            fails.enqueue(text)
            celery_fails.apply_async([text], link_error=errback.s())

        def receivers_of_a_cancel(text, me, owner=None):
            with tenant(owner or OTHER[me]):
                runs.cancel(runs.enqueue(fails, args=[text], run_after="1h"))
                runs.cancel(celery_fails.apply_async([text], countdown=9000).id)
                revoked = celery_fails.apply_async([text], countdown=9000)
            revoked.revoke()
            assert revoked.state == "REVOKED"

        def receivers_of_a_deleted_customer(text, me):
            receivers_of_a_cancel(text, me, "gone")
            with tenant("gone"):
                fails.enqueue(text)
                celery_fails.apply_async([text], link_error=[errback.s(), celery_later.si(text)])

        @task
        def lose_the_table(text):
            connection.cursor().execute("ALTER TABLE notes_note RENAME TO lost")
            later.enqueue(text)

        def without_its_table(text, me):
            with tenant(f"late_{me}"):
                runs.enqueue_batch([runs.NewRun.of(lose_the_table, text)], then=[runs.NewRun.of(later, text)])

        def on_finished(task_result, **_):
            if task_result.task.name == "fails":
                write(task_result.args[0])

        def on_cancelled(run_ids, **_):
            for run in map(runs.get, run_ids):
                if run.task_path == "jobs.fails":
                    write(run.args[0])

        signals.task_finished.connect(on_finished)
        runs_cancelled.connect(on_cancelled)
        celery_signals.task_failure.connect(lambda args, **_: write(args[0]), weak=False)
        celery_signals.task_revoked.connect(lambda request, **_: write(request.args[0]), weak=False)
    """,
    "scenes.py": f"SCENES = {list(SCENES)!r}\n"
    + """
import shutil
from asgiref.sync import async_to_sync, sync_to_async
from django.core.exceptions import ValidationError
from django.db import connection
from django_tenants.utils import schema_context, schema_exists, schema_rename
import jobs
from customers.models import Customer, Trial
from tenantfair import runs
from tenantfair.exceptions import InvalidTenant
from tenantfair.models import Batch, PeriodicTask, Run
from tenantfair.testing import drain

SCHEMAS = ["public", "acme", "globex", "late_acme", "late_globex"]

def create_customers():
    for name in SCHEMAS:
        Customer(schema_name=name).save(verbosity=0)

async def async_view(text):
    jobs.refused(InvalidTenant, jobs.celery_later.delay, text)
    await sync_to_async(jobs.celery_later.delay)(text)

def send(text):
    scene, me = text.split()
    if scene == "celery_from_an_async_view":
        async_to_sync(async_view)(text)
    elif scene.startswith("celery"):
        jobs.play_celery.delay(text)
    elif scene.endswith("that_outlives_it"):
        wake = runs.NewRun.of(jobs.wake_the_thread, f"loop {me}" if "loop" in scene else me)
        runs.enqueue_batch([runs.NewRun.of(jobs.play, text)], then=[wake])
    else:
        (jobs.play_coroutine if scene == "in_a_coroutine" else jobs.play).enqueue(text)

def prepare():
    shutil.rmtree(jobs.MARKS, ignore_errors=True)
    jobs.MARKS.mkdir()
    Run.objects.all().delete()
    Batch.objects.all().delete()
    for name in SCHEMAS:
        connection.cursor().execute(f"TRUNCATE {name}.notes_note")
    for scene in SCENES:
        for me in jobs.OTHER:
            with schema_context(me):
                send(f"{scene} {me}")

def drain_in_a_block():
    (jobs.MARKS / "alone").touch()
    with Customer.objects.get(schema_name="acme"):
        drain()
        inside = connection.schema_name
    return [inside, connection.schema_name]

def landed():
    found = {}
    with connection.cursor() as cursor:
        for name in SCHEMAS:
            cursor.execute(f"ALTER TABLE IF EXISTS {name}.lost RENAME TO notes_note")
            cursor.execute(f"SELECT DISTINCT text FROM {name}.notes_note")
            for (text,) in cursor.fetchall():
                found.setdefault(text, []).append(name)
    unfinished = Run.objects.filter(finished_at=None).exclude(tenant_id=None)
    failed = Run.objects.filter(status="failed").exclude(task_path__endswith="fails")
    waiting = sorted(set(unfinished.values_list("tenant_id", flat=True)))
    return [found, waiting, [str(run.errors) for run in failed]]

def sign_up_with_a_used_name():
    def is_free(model=Customer):
        try:
            model(schema_name="initech").save(verbosity=0)
        except ValidationError as error:
            assert "runs.remove_tenant('initech')" in error.message
            assert not (schema_exists("initech") or Customer.objects.filter(schema_name="initech"))
            return False
        return True

    run_id = jobs.later.using(tenant="initech").enqueue("of the first owner").id
    found = [is_free(), is_free(Trial)]
    runs.cancel(run_id)
    found.append(is_free())
    Run.objects.filter(run_id=run_id).delete()
    PeriodicTask.objects.create(name="report", tenant="initech", task="jobs.later", args=["x"], every=60)
    found.append(is_free())
    runs.remove_tenant("initech")
    found.append(is_free())
    jobs.later.using(tenant="initech").enqueue("of the second owner")
    Customer.objects.get(schema_name="initech").save()
    return found

def take_a_used_name():
    jobs.later.using(tenant="umbrella").enqueue("of the first owner")
    renamed, clone = (Customer.objects.get(schema_name="acme") for _ in range(2))
    jobs.refused(ValidationError, schema_rename, renamed, "umbrella")
    clone.pk, clone.schema_name = None, "umbrella"  # as clone_tenant does
    jobs.refused(ValidationError, clone.save)
    runs.remove_tenant("umbrella")
    rows = Customer.objects.values_list("schema_name", flat=True)
    return [[schema_exists(name), name in rows] for name in ("acme", "umbrella")]
""",
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("two_customers"), FILES) as project:
        project.manage("makemigrations", "customers", "notes")
        project.manage("migrate_schemas", "--shared")
        project.evaluate("create_customers")
        yield project


@pytest.mark.parametrize("worker", WORKERS)
def test_every_row_lands_in_the_schema_that_it_was_meant_for(project, worker):
    project.evaluate("prepare")

    if WORKERS[worker] is None:
        assert project.evaluate("drain_in_a_block") == ["acme", "public"]
    else:
        log = project.manage("tenantfair_worker", "--batch", "--concurrency", "6", *WORKERS[worker]).stderr
        assert "cannot be entered, so its receivers and hooks are not called" in log

    rows, waiting, errors = project.evaluate("landed")
    assert errors == []
    assert rows == {
        f"{scene} {own}": [own if whose == "own" else other]
        for scene, whose in SCENES.items()
        for own, other in (("acme", "globex"), ("globex", "acme"))
        if whose
    }
    assert waiting == ["late_acme", "late_globex"]


def test_a_new_customer_cannot_take_a_name_that_still_has_runs_or_periodic_tasks(project):
    assert project.evaluate("sign_up_with_a_used_name") == [False, False, False, False, True]


@pytest.mark.parametrize(
    ("settings", "said"), [("plain", "TASKS['second']"), ("only_celery", "the tasks would run")]
)
def test_a_backend_that_ignores_schemas_fails_the_check_and_starts_no_worker(project, settings, said):
    checked = project.manage("check", settings=settings, code=1).stderr
    refused = project.manage("tenantfair_worker", "--batch", settings=settings, code=78).stderr

    assert "tenantfair.E013" in checked
    assert all(said in each and "DjangoTenantsBackend" in each for each in (checked, refused))


def test_nor_can_a_renamed_or_a_cloned_one(project):
    assert project.evaluate("take_a_used_name") == [[True, True], [False, False]]


def test_only_an_old_django_tenants_fails_the_check_and_starts_no_worker(project):
    checked = project.manage("check", settings="too_old", code=1).stderr
    refused = project.manage("tenantfair_worker", "--batch", settings="too_old", code=78).stderr

    assert "tenantfair.E014" in checked
    assert all("django-tenants 4.1.3 or newer, and 4.0.1" in each for each in (checked, refused))
    assert "W012" not in project.manage("check").stderr
