"""Three customers sign up and work at random beside a real worker. No write lands with another."""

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
        CACHES = {"default": {
            "BACKEND": "django.core.cache.backends.filebased.FileBasedCache", "LOCATION": "cache",
            "KEY_FUNCTION": "django_tenants.cache.make_key", "TIMEOUT": None,
        }}
        MEDIA_ROOT, MEDIA_URL = "media", "/media/"
        STORAGES = {"default": {"BACKEND": "django_tenants.files.storage.TenantFileSystemStorage"}}
        # Seed 1 appends the schema to the path, and seed 2 formats it in.
        import os
        MULTITENANT_RELATIVE_MEDIA_ROOT = "%s" if os.environ["SEED"] == "2" else ""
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
        import asyncio, io, logging, queue, threading
        from concurrent.futures import Future, ThreadPoolExecutor
        from functools import cache, partial
        from django.core.cache import caches
        from django.core.files.base import ContentFile
        from django.core.files.storage import default_storage
        from django.db import transaction
        from django.http import HttpResponse
        from django.urls import path
        from django_tenants.log import TenantContextFilter
        from django_tenants.utils import schema_context
        from notes.models import Note
        from tenantfair import runs, task
        from tenantfair.compat import TaskResultDoesNotExist, signals
        from tenantfair.exceptions import InvalidTenant

        POOL, HANDED = ThreadPoolExecutor(2), queue.SimpleQueue()

        # A text begins with the customer whose row it is.
        def write(text):
            Note.objects.create(text=text)

        STORES = {
            "rows": write,
            "cache": lambda text: caches["default"].set(text.replace(" ", "-"), text),
            "files": lambda text: default_storage.save(text, ContentFile(b"")),
        }

        def plain(store, text):
            STORES[store](text)

        def named(store, text):
            schema_context(text.split()[0])(plain)(store, text)

        def after_a_block(store, text):
            with schema_context("public"):
                pass
            plain(store, text)

        def in_loop(store, text):
            async def awrite():
                await Note.objects.acreate(text=text) if store == "rows" else plain(store, text)

            asyncio.run(awrite())

        def log_schema(lines, text):
            for form, style in (("%(schema_name)s", "%"), ("{schema_name:.20}", "{")):
                handler = logging.StreamHandler(stream := io.StringIO())
                handler.addFilter(TenantContextFilter())
                handler.setFormatter(logging.Formatter(form, style=style))
                handler.handle(logging.makeLogRecord({}))
                lines.append(stream.getvalue().strip())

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
        WRITES = {"plain": plain, "loop": in_loop, "named": named, "after a block": after_a_block}

        def outcome(function, *args, **kwargs):
            try:
                function(*args, **kwargs)
            except InvalidTenant:
                return "raised"
            return "done"

        @task
        def work(text, place="task", how="plain"):
            found = {store: outcome(PLACES[place], partial(WRITES[how], store), text) for store in STORES}
            found["prune"] = outcome(PLACES[place], lambda _: runs.prune(older_than="0s"), text)
            PLACES[place](partial(log_schema, lines := []), text)
            return found | {"log": lines}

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

        def prune(request):
            return HttpResponse(outcome(runs.prune, older_than="0s"))

        urlpatterns = [path("send", send), path("prune", prune), path("show/<result_id>", show)]
    """,
    "scenes.py": """
        import os, random, subprocess, sys, threading
        from concurrent.futures import ThreadPoolExecutor
        from django.core.cache import cache
        from django.core.files.storage import default_storage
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
                assert chance.random() < 0.8 or client.post("/prune").content == b"raised"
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
            results = list(Run.objects.values_list("args", "result"))
            keys = [args[0].replace(" ", "-") for args, _ in results]
            stored = {name: schema_context(name)(texts)(keys) for name in ["public", *NAMES]}
            with schema_context("acme"):
                return [stored, results, runs.prune(older_than="0s", tenant_id=runs.ALL_TENANTS).deleted]

        def texts(keys):
            return {
                "rows": sorted(Note.objects.values_list("text", flat=True)),
                "cache": sorted(cache.get_many(keys).values()),
                "files": sorted(default_storage.listdir("")[1]),
            }
    """,
}


@pytest.mark.parametrize(("seed", "flags"), [("1", ""), ("2", "--pool processes --concurrency 4")])
def test_every_write_ends_with_its_own_customer_or_raises(tmp_path, monkeypatch, seed, flags):
    monkeypatch.setenv("SEED", seed)
    monkeypatch.setenv("FLAGS", flags)
    with project_of(tmp_path, FILES) as project:
        project.manage("makemigrations", "customers", "notes")
        project.manage("migrate_schemas", "--shared")
        stored, results, pruned = project.evaluate("side_by_side")

    expected = {name: {"rows": [], "cache": [], "files": []} for name in stored}
    for (text, *way), result in results:
        owner, in_thread = text.split()[0], bool(way) and way[0].endswith("thread")
        is_unnamed = in_thread and way[1] != "named"
        writes = dict.fromkeys(expected[owner], "raised" if is_unnamed else "done")
        assert result == writes | {"prune": "raised", "log": ["public" if in_thread else owner] * 2}, way
        for texts in expected[owner].values():
            texts.extend([] if is_unnamed else [text])
        expected[owner]["rows"] += [] if "welcome" in text else [f"{text} enqueued"]
    assert len(results) == pruned == 3 * 42
    assert stored == {name: {store: sorted(own[store]) for store in own} for name, own in expected.items()}
