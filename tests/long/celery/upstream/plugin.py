"""A pytest plugin that gives Celery's integration tests tenantfair as broker, worker and result backend.

As with Celery's own fixture, the worker is a thread of the test process, because some tests receive its
signals, and the tasks run in other processes. No test is repeated, although Celery marks most as flaky.
"""

import json
import os
import sys
import threading
from contextlib import ExitStack

import django
import pytest
from django.conf import settings
from django.core.management import call_command

from example_project.devserver.postgres import PrivateServer
from tests.long.celery.upstream.tally import Tally
from tests.support.redis_server import private_redis

URL = "tenantfair://"
# Some tests fill a worker with four sleeping tasks.
CONCURRENCY = 4
SECONDS_PER_TEST = 300

_cleanup = ExitStack()


class PassesForRedis(str):
    """Our URL. Many tests skip themselves unless results are in Redis, but only take notes there."""

    def startswith(self, prefix, *bounds):
        return prefix == "redis" or super().startswith(prefix, *bounds)


class CompletedRuns:
    """Stands for the ids that Celery's worker has completed, which some tests wait for."""

    def __contains__(self, task_id):
        from tenantfair import runs

        return runs.get(task_id).state == "completed"


def __getattr__(name):
    """Provide `app` for the settings. It is Celery's fixture, and so exists only later."""
    from celery import current_app

    if name != "app":
        raise AttributeError(name)
    return vars(sys.modules[__name__]).get("session_app") or current_app._get_current_object()


def tenant_of(name, args, kwargs):
    return "celery"


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config):
    early_config.add_cleanup(_cleanup.close)
    server = _cleanup.enter_context(PrivateServer())
    port = _cleanup.enter_context(private_redis())
    os.environ.update(TEST_BROKER=URL, TEST_BACKEND=URL, REDIS_HOST="127.0.0.1", REDIS_PORT=str(port))
    # Celery would prefer these to the tests' settings.
    for name in [name for name in os.environ if name.startswith("CELERY_")]:
        del os.environ[name]
    os.environ["TEST_DATABASE"] = server.url()
    _set_up_process()
    call_command("migrate", verbosity=0, skip_checks=True)


def _refuse_other_addresses(allowed):
    """Keep the tests from a Redis or a RabbitMQ of this machine. libpq does not use Python's sockets."""

    def audit(event, arguments):
        if event == "socket.connect" and isinstance(arguments[1], tuple) and arguments[1][:2] != allowed:
            raise PermissionError(f"the tests must not connect to {arguments[1]}")

    sys.addaudithook(audit)


def _set_up_process():
    import environ

    _refuse_other_addresses(("127.0.0.1", int(os.environ["REDIS_PORT"])))
    settings.configure(
        USE_TZ=True,
        TIME_ZONE="UTC",
        DATABASES={"default": environ.Env.db_url_config(os.environ["TEST_DATABASE"])},
        INSTALLED_APPS=[*(["django_tasks"] if django.VERSION < (6,) else []), "tenantfair"],
        TASKS={"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}},
        TENANTFAIR={
            "DEFAULT_MAX_ACTIVE_RUNS": CONCURRENCY,
            "CELERY": {
                "APP": f"{__name__}.app",
                "TENANT": f"{__name__}.tenant_of",
                "FIRST_PRIORITY": "highest",
            },
        },
    )
    django.setup()


def pytest_addoption(parser):
    parser.addoption("--pool", choices=["processes", "threads"], default="processes")


def pytest_configure(config):
    config.pluginmanager.register(Tally())


def pytest_collection_modifyitems(items):
    for item in items:
        item.add_marker(pytest.mark.timeout(SECONDS_PER_TEST), append=False)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef):
    """Replace Celery's worker. A fixture here could not, because the tests' conftest.py imports Celery's."""
    if fixturedef.argname == "celery_session_worker":
        fixturedef.func = _worker
    value = yield
    if fixturedef.argname == "celery_config":
        value["result_backend"] = PassesForRedis(URL)
    return value


def _worker(request, celery_session_app, celery_includes, celery_class_tasks, **_):
    from celery.worker import state

    from tenantfair.worker import Worker
    from tenantfair.worker.system.spawning import Program
    from tenantfair.worker.task_processes.launcher import Launcher

    global session_app  # noqa: PLW0603
    session_app = celery_session_app
    for module in celery_includes:
        session_app.loader.import_task_module(module)
    for task in celery_class_tasks:
        session_app.register_task(task)
    state.successful_requests = CompletedRuns()
    worker = Worker(concurrency=CONCURRENCY, drain_timeout=5, pool=request.config.getoption("pool"))
    if worker.config.pool == "processes":
        code = f"from {__name__} import serve_tasks; serve_tasks()"
        command = [sys.executable, "-c", code, json.dumps(request.getfixturevalue("celery_config"))]
        worker.isolate_with(Launcher(Program(command, os.environ), preload=False))
    thread = threading.Thread(target=worker.run, daemon=True)
    thread.start()
    # The first test's timeout is too short for the start of a task process on a busy machine.
    session_app.send_task("celery.ping").get(timeout=SECONDS_PER_TEST)
    yield worker
    worker.stop()
    thread.join()


def serve_tasks():
    """Be a task process, with an app like that of Celery's fixtures."""
    from celery.contrib.testing.app import TestApp

    global session_app  # noqa: PLW0603
    session_app = TestApp(config=json.loads(sys.argv[1]), set_as_current=True)
    _set_up_process()
    tasks = session_app.loader.import_task_module("t.integration.tasks")
    session_app.register_task(tasks.ClassBasedAutoRetryTask)

    from tenantfair.worker.system.spawning import receive_role
    from tenantfair.worker.task_processes.launcher import serve

    serve(*receive_role())
