"""Real workers on the test's database, with the quick start's settings and shortened thresholds."""

import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from datetime import timedelta

from django.db import connection

from example_project.devserver.database import with_database
from tenantfair import monitoring, runs
from tenantfair.models import Run, WorkerStatus
from tenantfair.monitoring import Thresholds, findings, trend
from tenantfair.monitoring.findings import slow
from tests.long.processes.stage import LONGEST_START_SECONDS, ROOT, WorkerProcess, until
from tests.monitoring.situations import tasks

SPEED = 12
# The seconds after which a stall is a warning, and a problem.
STALL, STANDSTILL = 60 / SPEED, 300 / SPEED
_PATIENCE = 180


def shorten_thresholds(monkeypatch):
    """Shorten the defaults, because the banner and the gauges take no others."""
    defaults = Thresholds.__init__.__kwdefaults__
    for name in ("max_stall", "max_standstill", "max_run_time"):
        monkeypatch.setitem(defaults, name, defaults[name] / SPEED)
    for module, name in (
        (slow, "_LONG_WAIT"),
        (slow, "_LONG_WAIT_IF_GROWING"),
        (slow, "_LAST_ARRIVAL"),
        (trend, "_SPAN"),
    ):
        monkeypatch.setattr(module, name, getattr(module, name) / SPEED)


class Site(ExitStack):
    """Starts workers and traffic. While it waits, it checks that no alarm is graver than the situation's."""

    def __init__(self, situation, settings, folder):
        super().__init__()
        self._situation, self._settings, self._folder = situation, settings, folder
        self._feeds = []
        self._started = 0
        # The situations are about threads, which are not the default beside Celery.
        self.configure(POLL_INTERVAL=0.25, POOL="threads")

    def configure(self, **values):
        self._settings.TENANTFAIR = self._settings.TENANTFAIR | values

    def start_worker(self, *options, **variables):
        environment = os.environ | {
            **variables,
            "DATABASE_URL": with_database(os.environ["DATABASE_URL"], connection.settings_dict["NAME"]),
            "DJANGO_SETTINGS_MODULE": "tests.monitoring.situations.project",
            "SITUATION_SETTINGS": json.dumps(self._settings.TENANTFAIR),
        }
        known = list(WorkerStatus.objects.values_list("pk", flat=True))
        self._started += 1
        log = self._folder / f"worker-{self._started}.log"
        with log.open("wb") as said:
            command = [sys.executable, "-m", "django", "tenantfair_worker", "--verbosity=0", *options]
            process = subprocess.Popen(command, cwd=ROOT, env=environment, stdout=said, stderr=said)
        worker = WorkerProcess(process, log)
        self.callback(worker.end)
        new = WorkerStatus.objects.exclude(pk__in=known)
        listening = new.filter(is_listening=True)
        expected = 1 if "--reserve=0" in options else 2
        until(lambda: listening.count() >= expected, f"the workers listen; see {log}", LONGEST_START_SECONDS)
        return worker

    def enqueue(self, tenants, each=1, /, *, task=tasks.work, options=None, **kwargs):
        """Give each tenant so many runs. `options` are those of a `NewRun`."""
        new = [runs.NewRun(task=task, tenant_id=tenant, kwargs=kwargs, **options or {}) for tenant in tenants]
        runs.enqueue_many(new * each)

    def feed(self, per_second, tenants, **arguments):
        """From now on, give each tenant so many runs a second."""
        began, sent = time.monotonic(), 0

        def catch_up():
            nonlocal sent
            if due := int((time.monotonic() - began) * per_second) - sent:
                self.enqueue(tenants, due, **arguments)
                sent += due

        self._feeds.append(catch_up)

    def watch(self, condition, what):
        """Keep up the traffic and look at the findings until the condition holds."""
        expected = self._situation

        def look():
            for feed in self._feeds:
                feed()
            found = findings.find(monitoring.read())
            assert expected.problems or all(each.is_warning for each in found), found
            assert expected.problems or expected.warnings or not found, found
            time.sleep(0.2)  # leaves the processor to the workers
            return condition()

        until(look, what, _PATIENCE)

    def watch_runs(self, number, **filters):
        self.watch(lambda: Run.objects.filter(**filters).count() >= number, f"{number} runs with {filters}")

    def watch_all_end(self):
        self.watch(lambda: not Run.objects.filter(finished_at=None).exists(), "all runs end")

    def watch_a_wait_of(self, seconds):
        def has_waited():
            return any(wait.wait > timedelta(seconds=seconds) for wait in monitoring.read().waits())

        self.watch(has_waited, f"a run waits for {seconds} s")
