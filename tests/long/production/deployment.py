"""Installs the project as the README says, starts its processes, and enqueues through its web server."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import urllib.request
import venv
from contextlib import ExitStack, contextmanager
from importlib.metadata import version
from pathlib import Path
from typing import NamedTuple

import django
import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.rows import dict_row

from example_project.devserver.postgres import PrivateServer
from tests.install.project import ROOT, build_wheel
from tests.long.processes import stage
from tests.long.production.collectors import LONGEST_WAIT_SECONDS, Collectors

HERE = Path(__file__).parent


class Order(NamedTuple):
    """A run, and the trace of the request that has enqueued it."""

    run_id: str
    tenant: str
    task: str
    trace: str


def until(condition, what):
    return stage.until(condition, what, LONGEST_WAIT_SECONDS)


class Deployment:
    # Whether workers start as PID 1.
    as_init = False

    def __init__(self, folder, stack, pool):
        self.folder = folder
        self.collected = Collectors()
        self._stack = stack
        self._processes = []
        server = stack.enter_context(PrivateServer(options={"max_connections": 100}))
        with psycopg.connect(server.dsn, autocommit=True) as connection:
            connection.execute("CREATE DATABASE shop")
        self._database = stack.enter_context(
            psycopg.connect(server.url("shop"), autocommit=True, row_factory=dict_row)
        )
        address = conninfo_to_dict(server.dsn)
        self._environment = {
            "PATH": os.pathsep.join([str(folder / "venv/bin"), os.environ["PATH"]]),
            "HOME": str(folder),
            "POOL": pool,
            "REDIS_URL": f"unix://{folder}/redis",
            **{f"PG{key.upper()}": address[key] for key in ("host", "port", "user") if key in address},
            **stack.enter_context(self.collected.serving()),
        }

    def install(self):
        venv.create(self.folder / "venv", symlinks=True)
        pip = [
            sys.executable,
            "-m",
            "pip",
            "--python",
            self.folder / "venv",
            "install",
            "-qq",
            "--no-compile",
        ]
        # The versions under test are those of this environment.
        backport = ["django_tasks"] if django.VERSION < (6,) else []
        pins = [f"{name}=={version(name)}" for name in ("Django", "psycopg", "celery", *backport)]
        driver = ["psycopg[binary]"] if psycopg.pq.__impl__ == "binary" else []
        subprocess.run(
            [*pip, build_wheel(self.folder), *pins, *driver, "-r", HERE / "requirements.txt"], check=True
        )
        self.call("django-admin", "startproject", "shop", ".")
        readme = (ROOT / "README.md").read_text(encoding="utf-8")
        with (self.folder / "shop/settings.py").open("a") as settings:
            settings.write(f"INSTALLED_APPS += {backport}\n")
            settings.write(re.search(r"# shop/settings.py.*?(?=```)", readme, re.DOTALL)[0])
        shutil.copytree(HERE / "shop", self.folder / "shop", dirs_exist_ok=True)
        self._environment["DJANGO_SETTINGS_MODULE"] = "shop.production"
        self.manage("migrate")

    def serve(self):
        self._start("redis-server", "--port", "0", "--unixsocket", "redis", "--save", "")
        until((self.folder / "redis").exists, "Redis listens")
        with socket.create_server(("127.0.0.1", 0)) as listening:
            self._url, number = f"http://127.0.0.1:{listening.getsockname()[1]}", listening.fileno()
            gunicorn = ["gunicorn", f"--bind=fd://{number}", f"--timeout={LONGEST_WAIT_SECONDS}", "shop.wsgi"]
            self._start("opentelemetry-instrument", *gunicorn, pass_fds=[number])

    def call(self, *command):
        process = self._start(*command)
        assert process.exit_code(stage.LONGEST_START_SECONDS) == 0, process.said()

    def manage(self, *words):
        self.call("python", "manage.py", *words)

    @contextmanager
    def worker(self, *flags):
        command = ["opentelemetry-instrument", "python", "manage.py", "tenantfair_worker", *flags]
        worker = self._start(*(stage.AS_INIT if self.as_init else ()), *command, is_init=self.as_init)
        try:
            yield worker
        except BaseException:
            # Runs that stay at a gate would fail the later tests too.
            for gate in list(self.collected.gates.values()):
                gate.opened.set()
            raise
        finally:
            _stop(worker)
            print(worker.said())
        assert "Traceback" not in worker.said()

    def _start(self, *command, is_init=False, **options):
        log = self.folder / f"{len(self._processes)}.log"
        with log.open("wb") as said:
            streams = {"stdin": subprocess.DEVNULL, "stdout": said, "stderr": said}
            popen = subprocess.Popen(command, cwd=self.folder, env=self._environment, **streams, **options)
        self._processes.append(process := stage.WorkerProcess(popen, log, is_init=is_init))
        self._stack.callback(_stop, process)
        return process

    def enqueue(self, tenant, task, *args, count=1, fails=False):
        body = json.dumps({"args": args, "count": count, "fails": fails}).encode()
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"{self._url}/{tenant}/{task}", body, LONGEST_WAIT_SECONDS) as response:
            answer = json.load(response)
        return [Order(run_id, tenant, task, answer["trace"]) for run_id in answer["ids"]]

    def query(self, sql, *params):
        return self._database.execute(sql, params).fetchall()

    def finished(self, order):
        """Return the row of the run once it has finished."""
        sql = "SELECT * FROM tenantfair_run WHERE run_id = %s AND (finished_at IS NOT NULL OR failures > 0)"
        return until(lambda: self.query(sql, order.run_id), f"{order} finishes")[0]


def _stop(process):
    process.signal(signal.SIGTERM)
    try:
        process.exit_code()
    finally:
        process.end()


@contextmanager
def deployed(folder, pool):
    with ExitStack() as stack:
        deployment = Deployment(folder, stack, pool)
        deployment.install()
        deployment.serve()
        yield deployment
