"""A private PgBouncer on loopback, in front of a test's PostgreSQL."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from typing import Self

import psycopg

from example_project.devserver import postgres

# Debian installs it outside an ordinary user's PATH.
PROGRAM = shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")
_START_SECONDS = 30


class PgBouncer:
    """Serves every database of `server`, a PgBouncer connection string, within a `with` block.

    Like the private PostgreSQL, it never runs as root, and on Linux it ends with the process that started it.
    """

    def __init__(self, server: str, **settings: object) -> None:
        self.port = postgres._free_port()
        self._server = server
        self._settings = settings
        self._account = postgres._Account.unprivileged()

    def __enter__(self) -> Self:
        self._folder = postgres._make_base(self._account)
        settings = {
            "listen_addr": "127.0.0.1",
            "listen_port": self.port,
            "unix_socket_dir": "",
            "auth_type": "any",
            **self._settings,
        }
        lines = ["[databases]", f"* = {self._server}", "[pgbouncer]"]
        lines += [f"{name} = {value}" for name, value in settings.items()]
        # It may hold the server's password.
        self._configuration = self._folder / "pgbouncer.ini"
        self._configuration.touch(0o600)
        self._configuration.write_text("\n".join([*lines, ""]))
        os.chown(self._configuration, self._account.uid, self._account.gid)
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        shutil.rmtree(self._folder)

    def start(self) -> None:
        identities = map(str, (self._account.uid, self._account.gid, os.getpid()))
        launcher = [sys.executable, "-I", "-S", "-c", postgres._BECOME_SERVER, *identities]
        self._process = postgres._popen_from_lasting_thread(
            [*launcher, PROGRAM, self._configuration],
            cwd=self._folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        deadline = time.monotonic() + _START_SECONDS
        while not self._answers():
            assert self._process.poll() is None, "PgBouncer has ended at its start"
            assert time.monotonic() < deadline, "PgBouncer does not answer"
            time.sleep(0.02)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def url(self, database: str) -> str:
        return f"postgresql://postgres@127.0.0.1:{self.port}/{database}"

    def _answers(self) -> bool:
        try:
            psycopg.connect(self.url("postgres")).close()
        except psycopg.OperationalError:
            return False
        return True
