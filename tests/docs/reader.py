"""Follows a page to the letter: its files in an empty folder, its commands on a real server."""

from __future__ import annotations

import doctest
import os
import shlex
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import django
import psycopg
import pytest
from django.db import connections
from psycopg import sql

from tests.support.docs_pages import Block

SECONDS = 60

# What the tutorial's last section tells readers on Django 5.2 to write instead.
BACKPORT = {'["tenantfair"': '["django_tasks", "tenantfair"'}

PROGRAMS = {"python": (), "django-admin": ("-m", "django")}

_LOOK = """
import tenantfair
from django.contrib.auth.models import User
from django.test import Client

client = Client(headers={"Host": "127.0.0.1"})
client.force_login(User.objects.create_superuser("root"))
print(tenantfair.__file__, client.get(%r).status_code)
"""
_MATCHER = doctest.OutputChecker()


class Reader:
    """Does what a page says, in one folder. The output of a background command is read as it comes."""

    def __init__(self, folder: Path, database: str, environment: Mapping[str, str]) -> None:
        self.folder = folder
        self.database = database
        self.environment = environment
        self.output: str | None = ""
        self.background: list[subprocess.Popen[str]] = []
        self.printed: list[str] = []  # by the latest background command
        self.logged = ""  # by all other commands, to standard error

    def follow(self, block: Block) -> None:
        match block.language:
            case "python":
                self.write(block)
            case "sh" if block.note == "background":
                self.background += [self.start(command) for command in block.commands]
                self.output, self.printed = None, []
            case "sh":
                self.output = "".join(self.run(command, block.where) for command in block.commands)
            case "text" if self.output is None:
                self.wait_for(block.text)
            case "text":
                assert _MATCHER.check_output(block.text, self.output, doctest.ELLIPSIS), (
                    f"{block.where} says\n{block.text}\nbut it is\n{self.output}"
                )
            case other:
                pytest.fail(f"{block.where}: nobody can follow {other}")

    def write(self, block: Block) -> None:
        assert block.file is not None, f"{block.where} names no file"
        path, adds = block.file
        text = block.text
        if django.VERSION < (6,):
            for written, instead in BACKPORT.items():
                text = text.replace(written, instead)
        with (self.folder / path).open("a" if adds else "w", encoding="utf-8") as file:
            file.write(f"\n{text}" if adds else text)

    def run(self, command: str, where: str) -> str:
        if command == f"createdb {self.database}" or command.startswith("python -m pip install "):
            return ""  # by the test, as a server need not come with its client programs, nor reach an index
        done = subprocess.run(
            self.argv(command),
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=SECONDS,
            check=False,
        )
        assert done.returncode == 0, f"{where}: {command}\n{done.stdout}{done.stderr}"
        self.logged += done.stderr
        return done.stdout

    def start(self, command: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            self.argv(command),
            cwd=self.folder,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def wait_for(self, text: str) -> None:
        """Wait until the latest background command has printed each line of `text`.

        Its threads and processes print in any order, and a slow machine adds warnings.
        """
        process = self.background[-1]
        assert process.stdout is not None
        impatience = threading.Timer(SECONDS, end, [process])
        impatience.start()
        try:
            for wanted in text.splitlines(keepends=True):
                while not any(_MATCHER.check_output(wanted, each, doctest.ELLIPSIS) for each in self.printed):
                    line = process.stdout.readline()
                    assert line, f"the command never printed\n{wanted}but only\n{''.join(self.printed)}"
                    self.printed.append(line)
        finally:
            impatience.cancel()

    def interrupt(self) -> int:
        """Press Ctrl-C, which reaches the whole foreground group, and return the exit code."""
        os.killpg(self.background[-1].pid, signal.SIGINT)
        return self.background[-1].wait(SECONDS)

    def look_at(self, path: str) -> str:
        """Return where tenantfair is imported from, and the status of a page for a new superuser."""
        (self.folder / "look.py").write_text(_LOOK % path)
        return self.run("python manage.py shell -v 0 -c 'import look'", path)

    def argv(self, command: str) -> list[str]:
        program, *arguments = shlex.split(command)
        return [sys.executable, *PROGRAMS[program], *arguments]


@contextmanager
def reading(folder: Path, database: str, packages: Path) -> Iterator[Reader]:
    """Yield a reader with an empty database on the tests' server, who imports tenantfair from `packages`."""
    parameters = connections["default"].get_connection_params()
    server = {
        name: str(parameters[name]) for name in ("host", "port", "user", "password") if parameters.get(name)
    }
    drop = sql.SQL("DROP DATABASE IF EXISTS {} WITH (FORCE)").format(sql.Identifier(database))
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("DJANGO_", "PG", "PYTHONUNBUFFERED"))
    }
    environment |= {f"PG{name.upper()}": value for name, value in server.items()}
    environment |= {"PYTHONPATH": str(packages)}
    with psycopg.connect(**server, dbname="postgres", autocommit=True) as connection:
        connection.execute(drop)
        connection.execute(sql.SQL("CREATE DATABASE {}").format(sql.Identifier(database)))
        following = Reader(folder, database, environment)
        # As at a terminal. Tests in a script's background ignore it, and children inherit that.
        inherited = signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            yield following
        finally:
            signal.signal(signal.SIGINT, inherited)
            for process in following.background:
                with process:
                    end(process)
            connection.execute(drop)


def end(process: subprocess.Popen[str]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
