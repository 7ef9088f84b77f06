"""Workers need POSIX and any number of open files; everything else needs neither."""

import os
import resource
from contextlib import ExitStack

import pytest

from tenantfair.models import Run
from tests.install import project
from tests.support.factories import policy_in_force, run_in
from tests.support.worker_parts import run_until_idle

pytestmark = pytest.mark.django_db(transaction=True)

# Removes from our own modules' view what Python documents as absent on Windows.
AS_ON_WINDOWS = """
    import builtins, types

    ABSENT_MODULES = {"fcntl", "grp", "pwd", "resource", "termios"}
    ABSENT = {
        "os": "fork getpgid getuid killpg register_at_fork set_blocking setsid waitid P_ALL WNOHANG",
        "select": "epoll poll POLLIN POLLOUT",
        "signal": "alarm pthread_sigmask setitimer SIGALRM SIGCHLD SIGHUP SIGKILL SIGQUIT SIGUSR1 SIGUSR2",
        "socket": "AF_UNIX MSG_DONTWAIT",
    }

    def _import(name, scope=None, *rest, real=builtins.__import__, **named):
        module = real(name, scope, *rest, **named)
        if not (scope or {}).get("__name__", "").startswith("tenantfair"):
            return module
        if name in ABSENT_MODULES:
            raise ModuleNotFoundError(name)
        if name not in ABSENT:
            return module
        members = {key: value for key, value in vars(module).items() if key not in ABSENT[name].split()}
        return types.SimpleNamespace(**members | ({"name": "nt"} if name == "os" else {}))

    builtins.__import__ = _import
"""


@pytest.mark.slow
def test_without_posix_all_modules_load_runs_are_enqueued_and_a_worker_refuses(tmp_path):
    said = project.run(
        tmp_path,
        f"{AS_ON_WINDOWS}\n    DATABASES = {{'default': {project.postgresql()!r}}}",
        """
        import importlib, pkgutil, tenantfair
        from django.core.management import CommandError
        from tenantfair.backend import for_tenant
        from tenantfair.exceptions import ConfigurationError
        from tenantfair.testing import drain
        from tenantfair.worker import Worker
        from tests.support.tasks import add

        for module in pkgutil.walk_packages(tenantfair.__path__, "tenantfair."):
            if ".contrib." not in module.name:
                importlib.import_module(module.name)
        for_tenant(add, "acme").enqueue(1, 2)
        print([outcome.result for outcome in drain()])
        for flag in ("--batch", "--processes=2", "--reload"):
            try:
                call_command("tenantfair_worker", flag)
            except CommandError as error:
                print(error.returncode, error)
        try:
            Worker()
        except ConfigurationError as error:
            print("Worker():", error)
        """,
    )

    assert "[3]\n" in said
    assert said.count("78 a worker needs a POSIX system") == 3
    assert "Worker(): a worker needs a POSIX system" in said


def test_a_worker_runs_when_its_descriptors_are_above_1023():
    policy_in_force()
    run_in("queued")
    soft, hard = limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2048), hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(1024):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))

        run_until_idle()

    assert Run.objects.get().status == "completed"
