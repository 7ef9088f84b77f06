"""Three customers sign up and work at random beside a real worker. No row ends in another's schema."""

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow

FILES = {
    "settings.py": """
        DATABASES["default"] |= {"ENGINE": "django_tenants.postgresql_backend", "CONN_MAX_AGE": 0}
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        # In public too, where a write without a schema would succeed.
        TENANT_APPS = ["notes"]
        SHARED_APPS = ["django_tenants", "django.contrib.contenttypes", "customers", "notes"]
        INSTALLED_APPS = SHARED_APPS = SHARED_APPS + INSTALLED_APPS
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        MIDDLEWARE = ["django_tenants.middleware.main.TenantMainMiddleware"]
        ROOT_URLCONF, ALLOWED_HOSTS = "jobs", ["*"]
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
        TENANTFAIR = {"RETRY_LIMIT": 0}
    """,
    "customers/__init__.py": "",
    "customers/models.py": """
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
    """,
    "notes/__init__.py": "",
    "notes/models.py": """
        from django.db import models
        class Note(models.Model):
            text = models.TextField(unique=True)
    """,
    "jobs.py": """
        import asyncio, queue, threading
        from concurrent.futures import Future, ThreadPoolExecutor
        from functools import cache
        from django.db import transaction
        from django.http import HttpResponse
        from django.urls import path
        from django_tenants.utils import schema_context
        from notes.models import Note
        from tenantfair import task
        from tenantfair.compat import TaskResultDoesNotExist, signals
        from tenantfair.exceptions import InvalidTenant

        POOL, HANDED = ThreadPoolExecutor(2), queue.SimpleQueue()

        # A text begins with the customer whose row it is.
        def write(text):
            Note.objects.create(text=text)

        def named(text):
            schema_context(text.split()[0])(write)(text)

        def in_loop(text):
            asyncio.run(Note.objects.acreate(text=text))

        def resolve(future, function, text):
            try:
                future.set_result(function(text))
            except Exception as error:
                future.set_exception(error)

        def serve():
            while True:
                resolve(*HANDED.get())

        @cache
        def start_shared_thread():
            threading.Thread(target=serve, daemon=True).start()

        def in_shared_thread(function, text):
            start_shared_thread()
            HANDED.put((future := Future(), function, text))
            future.result(60)

        def in_new_thread(function, text):
            threading.Thread(target=resolve, args=[future := Future(), function, text]).start()
            future.result(60)

        PLACES = {
            "task": lambda function, text: function(text),
            "pool": lambda function, text: POOL.submit(function, text).result(60),
            "shared thread": in_shared_thread,
            "new thread": in_new_thread,
        }
        WRITES = {"plain": write, "loop": in_loop, "named": named}

        @task
        def work(text, place="task", how="plain"):
            try:
                PLACES[place](WRITES[how], text)
            except InvalidTenant:
                return "raised"
            return "written"

        @task(send_at_once=True)
        def welcome(text):
            return work.call(text)

        def on_enqueued(task_result, **_):
            if task_result.task.name == "work":
                write(f"{task_result.args[0]} enqueued")

        signals.task_enqueued.connect(on_enqueued)

        @transaction.atomic
        def send(request):
            text, place, how = (request.POST[name] for name in ("text", "place", "how"))
            return HttpResponse(work.using(tenant=text.split()[0]).enqueue(text, place, how).id)

        def show(request, result_id):
            try:
                return HttpResponse(work.get_result(result_id).args[0])
            except TaskResultDoesNotExist:
                return HttpResponse(status=404)

        urlpatterns = [path("send", send), path("show/<result_id>", show)]
    """,
    "scenes.py": """
        import os, random, subprocess, sys, threading
        from concurrent.futures import ThreadPoolExecutor
        from django.db import connection, transaction
        from django.test import Client
        from django_tenants.utils import schema_context
        import jobs
        from customers.models import Customer, Domain
        from notes.models import Note
        from tenantfair import policy, runs
        from tenantfair.models import Run

        NAMES, SIGNED_UP, MIGRATING = ["acme", "globex", "initech"], [], threading.Lock()

        @transaction.atomic
        def sign_up(name):
            with MIGRATING:  # Django's migrations are not safe in threads
                (customer := Customer(schema_name=name)).save(verbosity=0)
            Domain.objects.create(tenant=customer, domain=f"{name}.test")
            policy.configure(name, weight=2, max_backlog=500)
            jobs.welcome.using(tenant=name).enqueue(f"{name} welcome")
            jobs.work.using(tenant=name).enqueue(f"{name} first")

        def play(name):
            chance = random.Random(os.environ["SEED"] + name)
            client = Client(SERVER_NAME=f"{name}.test", raise_request_exception=False)
            sign_up(name)
            SIGNED_UP.append(name)
            for number in range(40):
                owner = chance.choice([name, *SIGNED_UP])
                place, how = chance.choice([*jobs.PLACES]), chance.choice([*jobs.WRITES])
                data = {"text": f"{owner} {number} from {name}", "place": place, "how": how}
                shown = client.get(f"/show/{client.post('/send', data).content.decode()}")
                assert shown.status_code == (200 if owner == name else 404)
            assert client.post("/send", data).status_code == 500  # its receiver's row exists
            connection.close()

        def side_by_side():
            command = [sys.executable, "-m", "django", "tenantfair_worker", *os.environ["FLAGS"].split()]
            with subprocess.Popen(command) as worker, ThreadPoolExecutor(3) as customers:
                try:
                    list(customers.map(play, NAMES))
                    for run_id in Run.objects.values_list("run_id", flat=True):
                        runs.wait(run_id, timeout=120)
                finally:
                    worker.terminate()
            rows = {name: schema_context(name)(texts)() for name in ["public", *NAMES]}
            return [rows, list(Run.objects.values_list("args", "result"))]

        def texts():
            return sorted(Note.objects.values_list("text", flat=True))
    """,
}


@pytest.mark.parametrize(("seed", "flags"), [("1", ""), ("2", "--pool processes --concurrency 4")])
def test_every_row_ends_in_its_own_customers_schema_or_its_write_raises(tmp_path, monkeypatch, seed, flags):
    monkeypatch.setenv("SEED", seed)
    monkeypatch.setenv("FLAGS", flags)
    with project_of(tmp_path, FILES) as project:
        project.manage("makemigrations", "customers", "notes")
        project.manage("migrate_schemas", "--shared")
        rows, results = project.evaluate("side_by_side")

    expected = {name: [] for name in rows}
    for (text, *way), result in results:
        is_unnamed = bool(way) and way[0].endswith("thread") and way[1] != "named"
        assert result == ("raised" if is_unnamed else "written"), way
        expected[text.split()[0]] += [text] * (not is_unnamed) + [f"{text} enqueued"] * (
            "welcome" not in text
        )
    assert len(results) == 3 * 42
    assert rows == {name: sorted(texts) for name, texts in expected.items()}
