"""A durable PostgreSQL, client processes on it, and rounds in which the clients alternate."""

import json
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path

import psutil
import psycopg

from example_project.devserver.postgres import PrivateServer
from tests.support import releases

ROOT = Path(__file__).parents[2]
PEERS_PYTHON = ROOT / ".peers/bin/python"
SERVER_OPTIONS = {
    "fsync": "on",
    "full_page_writes": "on",
    "shared_buffers": "1GB",
    "min_wal_size": "1GB",
    "max_wal_size": "4GB",
    "checkpoint_timeout": "30min",
    "random_page_cost": "1.1",
    "jit": "off",
    "max_connections": "400",
    # It would work for one side during the other side's round.
    "autovacuum": "off",
}
# The settings in the README of the last release.
RELEASED_SETTINGS = {}


class NotRun(Exception):
    """Something that the workload needs is not installed."""


class Client:
    """A process that runs one module of `adapters`. `client.name(*args)` calls a function of that module."""

    def __init__(self, command, environment):
        self.command, self.environment = command, environment
        self._log = tempfile.TemporaryFile("a+")  # noqa: SIM115 - closed in close()
        self._process = subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            text=True,
            start_new_session=True,
        )

    def __getattr__(self, function):
        def call(*args):
            self.send(function, *args)
            return self.receive()

        return call

    def send(self, function, *args):
        print(json.dumps([function, args]), file=self._process.stdin, flush=True)

    def receive(self):
        if line := self._process.stdout.readline():
            return json.loads(line)
        raise self.failure("ended")

    def threads(self):
        """Return the number of threads of the process and its descendants."""
        return self._total(psutil.Process.num_threads)

    def megabytes(self):
        """Return their proportional set size, in which a shared page is divided among its users."""
        if not psutil.LINUX:
            raise NotRun("needs Linux")
        return self._total(lambda process: process.memory_full_info().pss) / 1e6

    def cpu_seconds(self):
        """Return their user and system time, with that of the children that have ended."""
        return self._total(lambda process: sum(process.cpu_times()[:4]))

    def _tree(self):
        root = psutil.Process(self._process.pid)
        return [root, *root.children(recursive=True)]

    def _total(self, figure):
        total = 0
        for process in self._tree():
            with suppress(psutil.NoSuchProcess):
                total += figure(process)
        return total

    def failure(self, what):
        self._log.seek(0)
        return RuntimeError(f"The client of {self.command[-1]} {what}:\n{self._log.read()[-4000:]}")

    def drain(self):
        """Stop a worker as a deployment does, and return its exit code."""
        self._process.terminate()
        return self._process.wait()

    def kill(self):
        """End the process and its descendants at once, as if their host had failed."""
        tree = self._tree()
        for act in (psutil.Process.suspend, psutil.Process.kill):
            for process in tree:
                with suppress(psutil.NoSuchProcess):
                    act(process)
        self._process.wait()

    def close(self):
        with self._process, self._log:
            tree = self._tree() if self._process.poll() is None else []
            self._process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(5)
            for process in tree:
                with suppress(psutil.NoSuchProcess):
                    process.kill()


class WorkloadEnvironment:
    """What a workload works with. Its clients and databases last until the enclosing `scope()` ends."""

    def __init__(self, server, folder, scale):
        self.server, self.folder, self.scale = server, folder, scale
        self.cleanup = None
        self._numbers = count()
        self._templates = set()

    def size(self, full, least=1):
        return max(least, round(full * self.scale))

    def alternate(self, *sides, rounds=30, warm_up=True):
        """Call each side once a round, and return each side's results without those of the warm-up round."""
        results = [[] for _ in sides]
        for number in range(warm_up + self.size(rounds, least=1 + warm_up)):
            # The order is reversed every round, so that drift favours no side.
            for side, result in list(zip(sides, results, strict=True))[:: -1 if number % 2 else 1]:
                result.append(side())
        return [result[warm_up:] for result in results]

    @contextmanager
    def scope(self):
        outer = self.cleanup
        try:
            with ExitStack() as self.cleanup:
                yield
        finally:
            self.cleanup = outer

    def autovacuum(self):
        """Turn autovacuum on until the scope ends."""
        self.cleanup.callback(self._execute, "SELECT pg_reload_conf()")
        self.cleanup.callback(self._execute, "ALTER SYSTEM RESET autovacuum")
        self._execute("ALTER SYSTEM SET autovacuum = on")
        self._execute("SELECT pg_reload_conf()")

    def ours(self, *, tenants=100, **settings):
        """Return a client of the working tree on a new database. `settings` are keys of TENANTFAIR."""
        variables = {"BENCH_SETTINGS": json.dumps(settings), "BENCH_TENANTS": str(tenants)}
        return self._client(sys.executable, "ours", **variables)

    def release(self, **settings):
        """Return a client that runs the last release, with that release's migrations."""
        chosen = json.dumps(RELEASED_SETTINGS | settings)
        return self._client(sys.executable, "ours", self._released(), BENCH_SETTINGS=chosen)

    def quick_start(self, *, released=False, adapter="ours", python=sys.executable, **more):
        """Return a client with the README's settings, and otherwise the defaults of Django and tenantfair.

        `released` is True for the last release, or the number of an earlier one.
        """
        variables = {
            "BENCH_SETTINGS": json.dumps((RELEASED_SETTINGS if released else {}) | more),
            "BENCH_DEFAULTS": "1",
        }
        release = releases.LAST_RELEASE if released is True else released
        return self._client(python, adapter, self._released(release) if release else ROOT, **variables)

    def _released(self, release=releases.LAST_RELEASE):
        folder = self.folder / f"release_{release.replace('.', '_')}"
        if not folder.exists():
            try:
                releases.extract(release, folder)
            except releases.ReleaseMissing as reason:
                raise NotRun(str(reason)) from reason
        return folder

    def both(self, **settings):
        """Return a client of the working tree and one of the last release."""
        return self.ours(**settings), self.release(**settings)

    def peers_python(self):
        if not PEERS_PYTHON.exists():
            raise NotRun("needs the environment that `make bench-peers` installs")
        return PEERS_PYTHON

    def rival(self, adapter, **variables):
        return self._client(self.peers_python(), adapter, **variables)

    def celery(self, adapter, broker):
        """Return a client with the Celery of this environment, so that every broker gets the same version."""
        return self._client(sys.executable, adapter, BENCH_BROKER=broker, BENCH_DEFAULTS="1")

    def beside(self, client, *, released=False, **variables):
        """Return one more process like `client` on the same database, or one with the last release."""
        older = {"PYTHONPATH": f"{self._released()}{os.pathsep}{ROOT}"} if released else {}
        other = Client(client.command, client.environment | older | variables)
        self.cleanup.callback(other.close)
        return other

    def _client(self, python, adapter, package=ROOT, **variables):
        command = [python, "-P", "-m", "tests.benchmarks.adapters", adapter]
        template, database = (
            f"{adapter}_{'tree' if package == ROOT else package.name}",
            f"bench_{next(self._numbers)}",
        )

        def connect(name):
            # Nothing is inherited, so no variable can send a client to another server or broker.
            environment = {
                "PYTHONPATH": f"{package}{os.pathsep}{ROOT}",
                "BENCH_URL": f"postgresql://postgres@/{name}?host={self.server.socket_dir}",
                "BENCH_STARTS": str(self.folder / f"{name}.starts"),
            }
            return Client(command, environment | variables)

        if template not in self._templates:
            self._execute(f"CREATE DATABASE {template}")
            installer = connect(template)
            try:
                installer.install()
            finally:
                installer.close()
            self._templates.add(template)
        self._execute(f"CREATE DATABASE {database} TEMPLATE {template}")
        self.cleanup.callback(self._execute, f"DROP DATABASE {database} WITH (FORCE)")
        client = connect(database)
        self.cleanup.callback(client.close)
        return client

    def _execute(self, statement):
        with psycopg.connect(self.server.dsn, autocommit=True) as connection:
            connection.execute(statement)


@contextmanager
def start(scale):
    with PrivateServer(options=SERVER_OPTIONS) as server, tempfile.TemporaryDirectory() as folder:
        yield WorkloadEnvironment(server, Path(folder), scale)
