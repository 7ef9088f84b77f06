"""Tracers with their default settings wrap the same functions of the standard library as a worker does."""

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow

FILES = {
    "settings.py": """
        # A task whose thread has died would otherwise wait for ever.
        TENANTFAIR |= {"DEFAULT_TIMEOUT": 30, "STOP_GRACE": 1}
    """,
    "tasks.py": """
        import asyncio, multiprocessing, os, subprocess, sys, threading
        from concurrent.futures import ThreadPoolExecutor
        import sentry_sdk
        from asgiref.sync import async_to_sync
        from opentelemetry import baggage, context
        from tenantfair.compat import task
        from tenantfair.execution.leftovers import owners

        def mark():
            sentry_sdk.set_tag("mark", "sentry")
            context.attach(baggage.set_baggage("mark", "otel"))

        def marks():
            tags = sentry_sdk.get_isolation_scope().apply_to_event({}, {}).get("tags", {})
            return [tags.get("mark"), baggage.get_baggage("mark"), owners.current() and "tenantfair"]

        @task
        def thread():
            mark()
            found = []
            thread = threading.Thread(target=lambda: found.extend(marks()))
            thread.start()
            thread.join()
            return found

        @task
        def pool():
            mark()
            with ThreadPoolExecutor() as pool:
                return pool.submit(marks).result()

        @task
        async def to_thread():
            mark()
            return await asyncio.to_thread(marks)

        @task
        def to_sync():
            return async_to_sync(to_thread.func)()

        @task
        def processes():
            process = multiprocessing.Process(target=sys.exit, args=[3])
            process.start()
            process.join()
            return [subprocess.call("exit 1", shell=True), os.system("exit 2") >> 8, process.exitcode]
    """,
    "scenes.py": """
        import os
        from contextlib import ExitStack
        import sentry_sdk
        from opentelemetry.instrumentation.threading import ThreadingInstrumentor
        import tasks
        from tenantfair import runs
        from tenantfair.execution import leftovers
        from tenantfair.worker import Worker

        class Nowhere(sentry_sdk.Transport):
            def capture_envelope(self, envelope):
                pass

        def run(name, **options):
            made = getattr(tasks, name).using(tenant="acme").enqueue()
            Worker(until_idle=True, **options).run()
            return runs.get(made.id).result

        def results():
            with ExitStack() as stack:
                install = {
                    "sentry": lambda: sentry_sdk.init(dsn="http://key@127.0.0.1/1", transport=Nowhere),
                    "otel": ThreadingInstrumentor().instrument,
                    "tenantfair": lambda: stack.enter_context(leftovers.watching()),
                }
                for name in os.environ["ORDER"].split():
                    install[name]()
                found = {name: run(name) for name in ("thread", "pool", "to_thread", "to_sync", "processes")}
                return found | {"shared loop": run("to_thread", event_loop=True)}
    """,
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("tracers"), FILES) as project:
        project.manage("migrate")
        yield project


@pytest.mark.parametrize(
    "order",
    [
        "sentry tenantfair",
        "tenantfair sentry",
        "otel tenantfair",
        "tenantfair otel",
        "otel sentry tenantfair",
    ],
)
def test_each_wrapper_does_its_work_in_whichever_order_they_are_installed(project, monkeypatch, order):
    monkeypatch.setenv("ORDER", order)

    results = project.evaluate("results")

    assert results.pop("processes") == [1, 2, 3]
    for way, marks in results.items():
        assert set(marks or ()) >= set(order.split()), way
