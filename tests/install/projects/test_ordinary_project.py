"""A project with DEBUG off and no LOGGING, whose `apps.py` imports its tasks, with Sentry and Redis."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
from contextlib import suppress

import pytest
import redis

from tests.install.projects.project import project_of
from tests.support.worker_parts import until

pytestmark = pytest.mark.slow

FILES = {
    "settings.py": """
        INSTALLED_APPS += ["shop"]
    """,
    "debug_settings.py": """
        from settings import *
        DEBUG = True
    """,
    "sentry_settings.py": """
        import json, sentry_sdk
        from sentry_sdk.transport import Transport
        from settings import *

        class Printing(Transport):
            def capture_envelope(self, envelope):
                if event := envelope.get_event():
                    kind = event["exception"]["values"][-1]["type"]
                    print(json.dumps([kind, len(repr(event))]), flush=True)

        sentry_sdk.init(dsn="http://key@127.0.0.1/1", transport=Printing)
    """,
    "queued_sentry_settings.py": """
        import sentry_sdk, sys
        from sentry_sdk.transport import Transport
        from settings import *

        class SendsAtFlush(Transport):
            queued = []

            def capture_envelope(self, envelope):
                if (event := envelope.get_event()) and "exception" in event:
                    self.queued.append(event["exception"]["values"][-1]["type"])

            def flush(self, timeout, callback=None):
                while self.queued:
                    print("sent", self.queued.pop(), file=sys.stderr, flush=True)

        sentry_sdk.init(dsn="http://key@127.0.0.1/1", transport=SendsAtFlush)
        TENANTFAIR |= {"DEFAULT_TIMEOUT": 0.1, "STOP_GRACE": 0.1}
    """,
    "traced_settings.py": """
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider, export
        from settings import *

        def line(span):
            return f"span {span.name} {span.attributes.get('error.type')} {span.parent is not None}\\n"

        trace.set_tracer_provider(provider := TracerProvider())
        exporter = export.ConsoleSpanExporter(formatter=line)
        provider.add_span_processor(export.BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
        TENANTFAIR |= {"DEFAULT_TIMEOUT": 0.1, "STOP_GRACE": 0.1}
    """,
    "redis_settings.py": """
        import os
        from settings import *
        BACKEND = "django.core.cache.backends.redis.RedisCache"
        CACHES = {"default": {"BACKEND": BACKEND, "LOCATION": os.environ["REDIS_URL"]}}
    """,
    "shop/__init__.py": "",
    "shop/apps.py": """
        from django.apps import AppConfig
        from shop import tasks

        class ShopConfig(AppConfig):
            name = "shop"
    """,
    "shop/tasks.py": """
        import asyncio, ctypes, multiprocessing, threading
        from concurrent.futures import ProcessPoolExecutor
        from django.core.cache import cache
        from tenantfair.backend import for_tenant
        from tenantfair.compat import task
        from tenantfair.tenants import TENANTLESS, current_tenant

        class Hanging(Exception):
            def __str__(self):
                threading.Event().wait()
            __repr__ = __str__

        def square(number):
            return number * number

        @task
        def in_a_pool(method):
            with ProcessPoolExecutor(1, mp_context=multiprocessing.get_context(method)) as pool:
                return pool.submit(square, 7).result()

        @task
        def fail(how):
            if how == "result":
                return {1}
            error = {"plain": KeyError("key"), "huge": ValueError("x" * 10**8), "hanging": Hanging()}[how]
            raise error

        @task
        def hang(library):
            getattr(ctypes, library)(None).sleep(60)

        @task
        def use_cache():
            cache.set("key", 1)

        @task
        async def use_cache_async():
            await asyncio.gather(cache.aset("key", 1))
    """,
    "scenes.py": """
        from shop import tasks
        from tenantfair import runs
        from tenantfair.models import Run
        from tenantfair.worker import Worker

        def pools():
            made = [runs.enqueue(tasks.in_a_pool, args=[how], tenant_id=1) for how in ("spawn", "forkserver")]
            Worker(until_idle=True).run()
            return [runs.get(run_id).result or runs.get(run_id).errors for run_id in made]

        def one_failure():
            runs.enqueue(tasks.fail, args=["plain"], tenant_id=1)

        def six_failures():
            for args in (["plain"], ["huge"], ["hanging"], ["result"], [], ["poison"]):
                last = runs.enqueue(tasks.fail, args=args, tenant_id=1)
            Run.objects.filter(run_id=last).update(claim_attempts=5)
            Run.objects.filter(args=[]).update(claim_abandons=50)

        def caches():
            for number in range(200):
                runs.enqueue([tasks.use_cache, tasks.use_cache_async][number % 2], tenant_id=number % 7)
            Worker(until_idle=True, concurrency=1).run()
            return Run.objects.filter(task_path__contains="use_cache", status="completed").count()
    """,
}
WORKER = ("tenantfair_worker", "--batch", "--concurrency", "1")


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("ordinary"), FILES) as project:
        project.manage("migrate")
        yield project


@pytest.fixture
def redis_client(tmp_path, monkeypatch):
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    monkeypatch.setenv("REDIS_URL", f"redis://127.0.0.1:{port}")

    def answers():
        with suppress(redis.ConnectionError):
            return client.ping()

    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as server:
        try:
            with redis.Redis("127.0.0.1", port) as client:
                until(answers, "Redis answers")
                yield client
        finally:
            server.terminate()


def test_the_children_of_a_process_pool_can_import_a_module_of_tasks(project):
    assert project.evaluate("pools") == [49, 49]


def test_each_failed_run_is_one_error_on_the_console_and_one_event_in_sentry(project):
    project.evaluate("six_failures")

    done = project.manage(*WORKER, settings="sentry_settings")

    assert done.stderr.count(" ERROR Run ") == 6
    assert done.stderr.count("Traceback (most recent call last)") == 5
    assert len(done.stderr) < 50_000
    events = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("[")]
    kinds = ["Hanging", "InvalidPayload", "KeyError", "RunPoisoned", "TypeError", "ValueError"]
    assert sorted(kind for kind, _ in events) == kinds
    assert max(size for _, size in events) < 200_000


@pytest.mark.parametrize("library", ["CDLL", "PyDLL"], ids=["stuck", "holding the GIL"])
def test_sentry_sends_the_failure_of_a_task_that_ends_with_its_process(project, library):
    enqueue = f"from scenes import *; runs.enqueue(tasks.hang, args=[{library!r}], tenant_id=1)"
    project.manage("shell", "-c", enqueue)

    done = project.manage(*WORKER, settings="queued_sentry_settings")

    assert done.stderr.count("sent TaskTimeout") == 1


def test_the_span_of_a_task_that_ends_with_its_process_is_exported(project):
    enqueue = """from scenes import *; from opentelemetry import trace
with trace.get_tracer("shop").start_as_current_span("request"):
    runs.enqueue(tasks.hang, args=["CDLL"], tenant_id=1)"""
    project.manage("shell", "-c", enqueue, settings="traced_settings")

    done = project.manage(*WORKER, settings="traced_settings")

    assert done.stdout.count("span process default tenantfair.exceptions.TaskTimeout True") == 1


def test_at_verbosity_zero_with_debug_only_the_failure_is_shown_and_once(project):
    project.evaluate("one_failure")

    shown = project.manage(*WORKER, "--verbosity", "0", settings="debug_settings").stderr

    assert shown.count("KeyError: 'key'") == 1
    assert "state=" not in shown


def test_200_tasks_open_one_connection_to_redis(project, redis_client):
    before = redis_client.info()["total_connections_received"]

    assert project.evaluate("caches", "redis_settings") == 200

    assert redis_client.info()["total_connections_received"] - before == 1
