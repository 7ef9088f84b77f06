"""The example under one way of scheduling: a database of its own, with real workers."""

import json
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import psycopg

from example_project.demo.queries import load_sql
from example_project.devserver.database import scratch_database
from example_project.devserver.processes import Child, ChildFailed, child, manage, pause
from tenantfair.conf.values import MAX_CAP

# How long to wait for a child process beyond the time that its work needs.
PATIENCE_SECONDS = 120.0
_POLL_SECONDS = 0.1
# The default concurrency and cap.
THREADS, CAP = 20, 100


@dataclass(frozen=True)
class Engine:
    """A way of choosing the next run. `share` is the SHARE setting, or None for a queue without tenants."""

    name: str
    share: str | None = None

    @property
    def environment(self) -> dict[str, str]:
        if self.share is None:
            return {"DJANGO_SETTINGS_MODULE": "example_project.demo.settings_legacy"}
        return {"DJANGO_SETTINGS_MODULE": "example_project.settings", "SHARE": self.share}


FIFO = Engine("FIFO")
STARTS = Engine("starts", "starts")
SLOTS = Engine("slots", "slots")
QUICK_START = Engine("tenantfair", "slots")


class Job(NamedTuple):
    """A run that is enqueued for `user` at second `at` of a schedule, and sleeps for `seconds`."""

    at: float
    user: str
    seconds: float


class Ran(NamedTuple):
    """A job that has started. Times are seconds of the database's clock; `finished` may be None."""

    user: str
    enqueued: float
    started: float
    finished: float | None
    completed: bool


@dataclass
class Site:
    """The example in a database of its own. `children` must keep running while the site is waited for."""

    engine: Engine
    url: str
    environment: Mapping[str, str]
    children: list[Child] = field(default_factory=list)

    def manage(self, *arguments: str) -> None:
        """Run one management command on this database."""
        manage(*arguments, environment=self.environment)

    @contextmanager
    def running(self, *arguments: str) -> Iterator[Child]:
        """Run a management command during the block."""
        with child(*arguments, environment=self.environment) as command:
            self.children.append(command)
            try:
                yield command
            finally:
                self.children.remove(command)

    @contextmanager
    def working(self, *, processes: int, threads: int, reserve: int | None = None) -> Iterator[None]:
        """Run workers during the block. They stop at its end without finishing their runs."""
        command = ["tenantfair_worker", f"--concurrency={threads}", "--drain-timeout=0"]
        if reserve is not None:
            command.append(f"--reserve={reserve}")
        with ExitStack() as stack:
            for _ in range(processes):
                stack.enter_context(self.running(*command))
            yield

    def feeding(self, jobs: Iterable[Job]) -> AbstractContextManager[Child]:
        """Start a process that enqueues each job at its time, and ends after the last one."""
        lines = "".join(json.dumps(job) + "\n" for job in jobs)
        return child("feed", environment=self.environment, stdin=lines)

    def wait_until(self, condition: str, *parameters: object, seconds: float = 0) -> None:
        """Poll the SQL file `condition`, which should hold within about `seconds`; else `ChildFailed`."""
        deadline = time.monotonic() + seconds + PATIENCE_SECONDS
        query = load_sql(condition)
        with self.connection() as connection:
            while connection.execute(query, parameters).fetchone() != (True,):
                if time.monotonic() > deadline:
                    raise ChildFailed(f"timed out under {self.engine.name}, waiting for {condition}")
                pause(_POLL_SECONDS, *self.children)

    def execute(self, name: str, *parameters: object) -> None:
        """Run the SQL file `name`."""
        with self.connection() as connection:
            connection.execute(load_sql(name), parameters)

    def rows(self, name: str) -> list[tuple[Any, ...]]:
        """Return the rows of the SQL file `name`."""
        with self.connection() as connection:
            return connection.execute(load_sql(name)).fetchall()

    def jobs(self) -> list[Ran]:
        """Return the jobs that have started."""
        return [Ran(*row) for row in self.rows("jobs")]

    def connection(self) -> psycopg.Connection:
        """Open a connection in autocommit mode."""
        return psycopg.connect(self.url, autocommit=True)


@contextmanager
def site(server_url: str, engine: Engine, *, purpose: str, cap: int | None = None) -> Iterator[Site]:
    """Yield the example under `engine` in a new database, which is dropped when the block ends."""
    with scratch_database(server_url, f"{purpose}_{engine.name.lower()}") as url:
        environment = {
            **engine.environment,
            "DATABASE_URL": url,
            "MAX_ACTIVE_RUNS": str(cap or MAX_CAP),
            "MAIL_BACKEND": "django.core.mail.backends.dummy.EmailBackend",
            "DEBUG": "0",
        }
        manage("migrate", "--verbosity=0", environment=environment)
        yield Site(engine, url, environment)
