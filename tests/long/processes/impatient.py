"""The settings of workers that log a standstill as soon as the stage has the file `all-hang`."""

import os
from pathlib import Path

from django.apps import AppConfig

from tests.long.processes.settings import *  # noqa: F403
from tests.settings import INSTALLED_APPS

INSTALLED_APPS = [*INSTALLED_APPS, f"{__name__}.Impatient"]


class Impatient(AppConfig):
    name = "tests.long.processes"

    def ready(self):
        from tenantfair.worker import standstill
        from tests.long.processes import ledger

        check = standstill.Standstill.check

        def check_once_all_hang(self, contexts):
            if (Path(os.environ[ledger.VARIABLE]).parent / "all-hang").exists():
                check(self, contexts)
                ledger.append({"event": "checked", "pid": os.getpid()})

        standstill.Standstill.check = check_once_all_hang
        standstill._STANDSTILL_SECONDS, standstill._ANSWER_SECONDS = 0, 60
