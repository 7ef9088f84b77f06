"""The Celery project of `shop.py`, on a fresh database for each test."""

import subprocess
import sys
from textwrap import indent

import pytest

from tests.long.processes.conftest import make_stage, migrated, process_server  # noqa: F401 - fixtures
from tests.long.processes.stage import ROOT, Stage, WorkerProcess


class Shop(Stage):
    settings = "tests.long.celery.settings"

    def send(self, code):
        """Run `code` in a transaction, in a process of the project that has imported the app's module."""
        imports = "from django.db.transaction import atomic; from tests.long.celery.shop import *"
        done = self.manage("shell", "--command", f"{imports}\nwith atomic():\n{indent(code, ' ')}")
        assert done.returncode == 0, done.stderr

    def start_celery(self, *arguments):
        """Start a subcommand of `celery`. It is killed when the test ends."""
        log = self.folder / f"celery-{len(self.workers)}.log"
        with log.open("wb") as said:
            process = subprocess.Popen(
                [sys.executable, "-m", "celery", "--app=tests.long.celery.shop", *arguments],
                cwd=ROOT,
                env=self.environment() | {"DJANGO_SETTINGS_MODULE": self.settings},
                stdin=subprocess.DEVNULL,
                stdout=said,
                stderr=said,
            )
        self.workers.append(WorkerProcess(process, log))
        return self.workers[-1]


@pytest.fixture
def shop(make_stage):  # noqa: F811
    stage = make_stage()
    # A kill would otherwise give each later task of the running tenant a process of its own, which is slow.
    shop = Shop(stage.server, stage.database, stage.folder, DEFAULT_MAX_ACTIVE_RUNS=100, ISOLATION_PERIOD=0)
    yield shop
    shop.close()
