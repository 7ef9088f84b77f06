"""Settings of the worker processes that tests start; TENANTFAIR comes from the environment as JSON."""

import json
import os
from pathlib import Path
from typing import Any

from django.dispatch import receiver
from django.utils.autoreload import BaseReloader, autoreload_started, file_changed

from tests.long.processes import ledger
from tests.settings import *  # noqa: F403

TENANTFAIR = json.loads(os.environ["PROCESS_TENANTFAIR"])
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "loggers": {
        name: {"handlers": ["console"], "level": "INFO"} for name in ("tenantfair", "django.utils.autoreload")
    },
}


@receiver(autoreload_started)
def watch_the_folder_of_the_stage(sender: BaseReloader, **_: Any) -> None:
    sender.watch_dir(Path(os.environ[ledger.VARIABLE]).parent, "*.py")


@receiver(file_changed)
def fail_on_request(file_path: Path, **_: Any) -> None:
    if file_path.name == "fails.py":
        raise RuntimeError("the watcher fails")
