"""In Chromium, beside a live worker: the dashboard names each incident and leads to its remedy.

`tenantfair_health` agrees, and both are green again afterwards. Rows are aged instead of waited for. One test
stages all incidents in turn, so that they share a worker and a browser. With PICTURES set to a folder, it
saves each dashboard there.
"""

import json
import os
import re
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from io import StringIO
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command
from django.db import connection
from django.db.models import F

pytest.importorskip("playwright", reason="playwright is not installed")

from playwright.sync_api import expect

from example_project.devserver.database import with_database
from tenantfair import policy, runs
from tenantfair.audit import acting_as
from tenantfair.models import AuditEntry, PeriodicTask, Run, WorkerStatus
from tenantfair.monitoring import activity
from tests.admin.browser import incident_project
from tests.admin.browser import incident_tasks as tasks
from tests.admin.browser.site import CHROMIUM, MODES, ROOT, Site, chromium, log_in, reload_until, show_as
from tests.long.processes.stage import WorkerProcess
from tests.support.monitoring.figures import ago
from tests.support.worker_parts import until

pytestmark = [pytest.mark.slow, pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")]

HOURS = timedelta(hours=3)


class Scene:
    """The worker, the faults of its code, and an administrator's tab."""

    def __init__(self, page, site, faults):
        self.page, self.site, self.faults = page, site, faults
        self.worker = None

    def start_worker(self, *options):
        url = with_database(os.environ["DATABASE_URL"], connection.settings_dict["NAME"])
        settings = {"DATABASE_URL": url, "DJANGO_SETTINGS_MODULE": incident_project.__name__}
        command = [sys.executable, "-m", "django", "tenantfair_worker", "--concurrency=4", *options]
        self.worker = subprocess.Popen(command, cwd=ROOT, env=os.environ | settings)

    def bury_worker(self):
        """Wait for the worker's death, and let its silence be hours long."""
        self.worker.wait(120)
        WorkerStatus.objects.update(seen_at=F("seen_at") - HOURS)

    def break_(self, name):
        (self.faults / name).touch()

    def mend(self, name):
        (self.faults / name).unlink()

    def expect(self, kind, *words, is_problem=True):
        """Check that the banner and the health check have this finding, and follow the banner's link."""
        self.page.goto(self.site.url("dashboard/"))
        line = self.page.locator(f'.tenantfair-banner [data-kind="{kind}"]')
        reload_until(self.page, line, *(line.get_by_text(each) for each in words))
        expect(line).to_have_class(f"tenantfair-level-{'error' if is_problem else 'warning'}")
        code, _ = until(lambda: kind in (found := health())[1] and found, f"the health check finds {kind}")
        assert code == int(is_problem)
        for mode, screen in MODES.items():
            show_as(self.page, mode)
            assert self.page.evaluate("document.documentElement.scrollWidth") <= screen["viewport"]["width"]
            if folder := os.environ.get("PICTURES"):
                self.page.screenshot(path=Path(folder, f"{kind}-{mode}.png"), full_page=True)
        show_as(self.page, "light")
        with self.page.expect_navigation():
            line.get_by_role("link").click()

    def expect_green(self):
        self.page.goto(self.site.url("dashboard/"))
        reload_until(self.page, self.page.get_by_text("No problems were found."))
        until(lambda: health() == (0, []), "the health check finds nothing")

    def click(self, role, name):
        with self.page.expect_navigation():
            self.page.locator("#content").get_by_role(role, name=re.compile(name, re.I)).first.click()

    def confirm(self, role, name):
        self.click(role, name)
        self.click("button", "Yes, I.m sure")

    def shows(self, text):
        expect(self.page.locator("#content")).to_contain_text(text)


def health():
    """Return the exit code of the health check, and the kinds of its problems and warnings."""
    out, code = StringIO(), 1
    with suppress(CommandError):
        call_command("tenantfair_health", "--format=json", "--timeout=1m", stdout=out)
        code = 0
    document = json.loads(out.getvalue())
    return code, [each["kind"] for each in document["problems"] + document["warnings"]]


def enqueue(task, tenant, number=1, **options):
    return runs.enqueue_many([runs.NewRun(task=task, tenant_id=tenant, **options)] * number)


def until_runs(number, **filters):
    until(lambda: Run.objects.filter(**filters).count() == number, f"{number} runs with {filters}")


def until_all_ended():
    until_runs(0, finished_at=None)


def a_queue_has_no_worker(scene):
    Run.objects.create(
        tenant_id="mailer", task_path=tasks.work.module_path, queue_name="mail", wake_at=ago(600)
    )
    scene.expect("queue_unserved", 'No worker serves the queue "mail"')
    scene.shows("default")


def all_workers_are_dead(scene):
    WorkerProcess(scene.worker, None).end()
    scene.bury_worker()
    scene.expect("no_worker", "No worker is running", "manage.py tenantfair_worker")
    scene.shows("dead")

    # This one serves all queues.
    scene.start_worker()


def a_pause_is_forgotten(scene):
    with acting_as("ann"):
        policy.pause("resting")
    AuditEntry.objects.update(at=F("at") - HOURS)
    enqueue(tasks.work, "resting")
    scene.expect("tenants_paused", "resting is paused", "Paused 3 h", "by ann", is_problem=False)

    scene.click("button", "^Resume")


def a_cap_is_typed_wrongly(scene):
    policy.put_override("capped", 1)
    scene.break_("hang")
    enqueue(tasks.hang, "capped")
    until_runs(1, claimed_by__isnull=False)
    enqueue(tasks.work, "capped", run_after=ago(3600))
    scene.expect("long_at_cap", "capped is at its cap", is_problem=False)

    scene.page.get_by_label("Cap override").fill("10")
    scene.click("button", "^Save$")
    scene.expect_green()
    scene.mend("hang")


def a_run_is_very_slow(scene):
    scene.break_("hang")
    enqueue(tasks.hang, "patient")
    until_runs(1, claimed_by__isnull=False)
    Run.objects.exclude(claimed_by=None).update(last_attempted_at=F("last_attempted_at") - HOURS)
    scene.expect("slow_run", "running for 3 h", "incident_tasks.hang", is_problem=False)

    scene.confirm("button", "Cancel this run")
    scene.mend("hang")


def all_runs_fail(scene):
    scene.break_("work")
    for tenant in ("unlucky", "hapless"):
        enqueue(tasks.work, tenant, 6)
    until_runs(12, status="failed")
    # They have been failing for a while, so that failures no longer rise.
    activity.record(activity.Tally(failures=Counter({("earlier", "error"): 176})), age=timedelta(minutes=9))
    scene.expect("runs_failing", "Runs keep failing", "incident_tasks.work: TimeoutError")

    scene.mend("work")
    scene.confirm("link", "Retry all")


def a_task_fails_in_a_loop(scene):
    scene.break_("insist")
    enqueue(tasks.insist, "stubborn", 8)
    until_runs(8, failures=5)
    scene.expect(
        "retry_loop", "8 unfinished runs", "stubborn", "incident_tasks.insist: TimeoutError", is_problem=False
    )

    scene.mend("insist")
    scene.confirm("link", "Run all matching now")


def a_task_is_gone(scene):
    scene.break_("renamed")
    Run.objects.create(tenant_id="early", task_path=f"{tasks.__name__}.renamed", wake_at=ago(0))
    scene.expect("task_not_runnable", "cannot import", "incident_tasks.renamed")

    # Or its next attempt, which may be only seconds away, would leave nothing to run.
    unclaimed = Run.objects.filter(tenant_id="early", claim_token=None)
    until(lambda: unclaimed.update(wake_at=ago(0) + HOURS), "the run is postponed")
    scene.mend("renamed")
    scene.page.reload()  # the list was empty if a worker had the run just then
    scene.confirm("link", "Run all matching now")


def a_periodic_task_does_not_fire(scene):
    scene.break_("customers")
    scene.expect("schedule_not_firing", "digest: ConnectionError")

    scene.mend("customers")


def a_periodic_task_fails(scene):
    scene.break_("work")
    daily = {"every": 86_400, "open_from": ago(2 * 86_400), "check_at": ago(0)}
    PeriodicTask.objects.create(tenant="nightly", name="backup", task=tasks.work.module_path, **daily)
    until_runs(1, tenant_id="nightly", status="failed")
    scene.expect("schedule_failing", "nightly", "backup: TimeoutError", is_problem=False)

    scene.mend("work")
    scene.page.locator("#result_list .action-select").check()
    scene.page.locator("select[name=action]").select_option("run_now")
    scene.confirm("button", "^(Go|Run)$")


def a_task_kills_its_worker(scene):
    scene.break_("crash")
    enqueue(tasks.work, "deadly")
    scene.bury_worker()
    # Older than the worker's last report, or the next worker would suspect an outage and spare the lease.
    Run.objects.exclude(claimed_by=None).update(claimed_at=F("claimed_at") - 2 * HOURS)
    scene.expect("expired_leases", "1 lease has expired", "incident_tasks.work")

    scene.start_worker()
    scene.expect("runs_poisoned", "incident_tasks.work: tenantfair.exceptions.ProcessDied")

    scene.mend("crash")
    scene.confirm("link", "Retry all")


def test_each_incident_is_named_and_ends_with_its_remedy(
    live_server, admin_user, settings, monkeypatch, tmp_path
):
    settings.TENANTFAIR = incident_project.TENANTFAIR
    monkeypatch.setenv("FAULTS", str(tmp_path))
    # Playwright keeps an event loop in this thread.
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
    site = Site(f"{live_server.url}/", "password", connection.settings_dict["NAME"])
    with chromium() as browser:
        scene = Scene(log_in(browser, site), site, tmp_path)
        scene.start_worker("--queue=default")
        try:
            scene.expect_green()
            a_queue_has_no_worker(scene)
            for incident in (
                all_workers_are_dead,
                a_pause_is_forgotten,
                a_cap_is_typed_wrongly,
                a_run_is_very_slow,
                all_runs_fail,
                a_task_fails_in_a_loop,
                a_task_is_gone,
                a_periodic_task_does_not_fire,
                a_periodic_task_fails,
                a_task_kills_its_worker,
            ):
                incident(scene)
                until_all_ended()
                scene.expect_green()
        finally:
            WorkerProcess(scene.worker, None).end()
            scene.worker.wait()
            connection.close()
