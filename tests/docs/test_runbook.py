"""Each incident of the runbook is staged, and its commands are run against it, in the page's order."""

import os
import re
import shlex
import subprocess
import sys
from contextlib import contextmanager
from io import StringIO
from typing import get_args

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction

from example_project.devserver.database import with_database
from tenantfair import doctor, leases, monitoring, policy, runs
from tenantfair.core.reasons import Reason
from tenantfair.models import Run
from tenantfair.monitoring.findings.records import KINDS
from tenantfair.testing import drain
from tests.support import tasks
from tests.support.docs_pages import DOCS, ROOT, blocks, code, section, table
from tests.support.factories import claim, lease_of, policy_in_force, run_in, worker_status
from tests.support.monitoring.alerting import RULES
from tests.support.monitoring.figures import add_runs, ago
from tests.support.worker_parts import until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

RUNBOOK = DOCS / "on-call/runbook.md"
# Stands in for the page's `shop.tasks.send`.
SEND = tasks.add.module_path
# None marks an incident without a command. The tests of the findings stage those.
INCIDENTS = {
    "Nothing starts": "test_nothing_starts",
    "Claims are refused": "test_claims_are_refused",
    "Tasks hang": "test_tasks_hang",
    "The backlog keeps growing": None,
    "A queue is late": "test_a_queue_is_late",
    "A queue keeps being paused": None,
    "One tenant floods the queue": "test_one_tenant_floods",
    "A tenant or a run waits": "test_a_tenant_waits",
    "Failures rise after a deployment": "test_failures_rise",
    "Runs keep retrying": "test_runs_keep_retrying",
    "A periodic task fails": None,
    "Leases expire or runs are poisoned": "test_leases_expire",
}


def manage(*words):
    """Return the exit code of a command, and what it said."""
    out = StringIO()
    try:
        call_command(*words, stdout=out, stderr=out)
    except CommandError as error:
        return error.returncode, f"{out.getvalue()}{error}"
    return 0, out.getvalue()


class Steps:
    """The commands of one incident that have not been run yet."""

    def __init__(self, heading):
        text = section(RUNBOOK, heading)
        lines = [
            line
            for block in blocks(RUNBOOK)
            if f"```sh\n{block.text.rstrip()}\n```" in text
            for line in block.commands
        ]
        self.left = [shlex.split(line.replace("shop.tasks.send", SEND))[2:] for line in lines]

    def run(self, exit_code=0):
        """Run the next command, and return what it said."""
        returned, said = manage(*self.left.pop(0))
        assert returned == exit_code, said
        return said

    @contextmanager
    def start(self):
        """Run the next command as a process until the block ends."""
        url = with_database(os.environ["DATABASE_URL"], connection.settings_dict["NAME"])
        command = [sys.executable, "-m", "django", *self.left.pop(0)]
        with subprocess.Popen(command, cwd=ROOT, env={**os.environ, "DATABASE_URL": url}) as process:
            try:
                yield
            finally:
                process.terminate()
        assert process.returncode == 0


@pytest.fixture
def steps(request, monkeypatch):
    monkeypatch.setattr("builtins.input", lambda: "yes")
    policy.synchronize()
    (heading,) = (heading for heading, test in INCIDENTS.items() if test == request.node.name)
    found = Steps(heading)
    yield found
    assert found.left == []


def states(**filters):
    return sorted(runs.state_of(run) for run in Run.objects.filter(**filters))


def test_every_incident_and_alert_of_the_page_exists():
    text = RUNBOOK.read_text()

    assert re.findall(r"^### (.+)", section(RUNBOOK, "Incidents"), re.MULTILINE) == list(INCIDENTS)
    assert set(re.findall(r"`(Tenantfair\w+)`", text)) <= {rule["alert"] for rule in RULES}


def test_every_problem_and_warning_is_listed():
    shown = [kind for row in table(RUNBOOK, "Problems") for kind in code(row[0])]

    assert shown == list(KINDS)


def test_every_reason_to_wait_is_listed():
    shown = {reason for row in table(RUNBOOK, "Why a run waits") for reason in code(row[0])}

    assert shown == set(get_args(Reason))


def test_every_section_that_a_remedy_names_exists():
    remedies = " ".join(kind.remedy for kind in doctor.KINDS.values())
    headings = set(re.findall(r'"([^"]+)" in the runbook', remedies))

    assert headings
    assert all(section(RUNBOOK, heading) for heading in headings)


def test_nothing_starts(steps):
    add_runs("acme", 3, wake_at=ago(600))

    assert "unhealthy: no_worker, stalled" in steps.run(exit_code=1)
    assert "stalled" in steps.run(exit_code=1)
    with steps.start():
        until(lambda: states() == ["completed"] * 3, "the runs complete")
        until(lambda: manage("tenantfair_health")[0] == 0, "the domain is healthy")


def test_claims_are_refused(steps):
    (query,) = re.findall(r"```sql\n(.+?)```", section(RUNBOOK, "Claims are refused"), re.DOTALL)

    with transaction.atomic(), connection.cursor() as cursor:

        def holders():
            cursor.execute("SELECT pg_stat_clear_snapshot()")
            # The page's five seconds would need a wait.
            cursor.execute(query.replace("now() - interval '5 seconds'", "clock_timestamp()"))
            return [pid for pid, *_ in cursor.fetchall()]

        assert holders() == []
        policy.put_default(7)
        assert holders() == [connection.connection.info.backend_pid]


def test_tasks_hang(steps):
    worker_status(busy=4)
    add_runs("acme", 4, "claimed", claimed_at=ago(-600), last_attempted_at=ago(600))
    add_runs("globex", wake_at=ago(300))

    assert re.search(r"Threads held by: .?acme", steps.run(exit_code=1))
    steps.run()
    runs.finish([runs.Released(lease_of(run), started=True) for run in Run.objects.filter(tenant_id="acme")])

    assert [lease.tenant_id for lease in claim(4).leases] == ["globex"]


def test_a_queue_is_late(steps, settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_MAX_WAIT": {"default": "1h"}}
    worker_status(busy=4, seen_at=ago(-600))
    add_runs([f"t{number}" for number in range(300)], wake_at=ago(7200))
    claim(4)
    mail = runs.enqueue(tasks.echo, tenant_id="last")

    assert re.search(f"The queue 'default' is late.* threads run {SEND}", steps.run(exit_code=1))
    steps.run()

    assert manage("tenantfair_health")[0] == 0
    assert mail in [lease.run_id for _ in range(20) for lease in claim(4).leases]


@pytest.mark.parametrize(("queue_caps", "mails"), [({}, 0), ({"slow": 1}, 1)])
def test_a_cap_on_the_slow_queue_keeps_a_slot_for_mail(settings, queue_caps, mails):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_CAPS": queue_caps}
    policy.synchronize()
    policy.put_override("acme", 2)
    add_runs("acme", 9, queue_name="slow")
    first, *_ = claim(9, queues=["slow"]).leases
    add_runs("acme", priority=10)

    runs.finish([runs.Completed(first, None)])
    assert len(claim(9, queues=["slow"]).leases) == 1

    assert len(claim(9, queues=["default"]).leases) == mails


def test_one_tenant_floods(steps):
    add_runs("acme", 1_200)
    (running,) = claim(1).leases
    wanted = runs.enqueue(tasks.echo, tenant_id="acme")
    add_runs("acme", 1, "scheduled", task_path=SEND)
    add_runs("globex", 2)

    assert "1200" in steps.run().split()
    steps.run()
    assert runs.explain(wanted).reason == "paused"
    assert "1199" in steps.run().replace(",", "")
    assert "cancelled" not in states()
    steps.run()
    steps.run()
    drain()

    assert states(tenant_id="acme") == ["cancelled"] * 1_199 + ["claimed", "completed", "scheduled"]
    assert states(run_id=running.run_id) == ["claimed"]
    assert states(tenant_id="globex") == ["completed"] * 2


def test_a_flood_of_a_paused_task_is_scheduled():
    policy.synchronize()
    add_runs("acme", 3)
    policy.pause_task(SEND)
    flood = ("tenantfair_cancel", "--tenant", "acme", "--task", SEND, "--noinput", "--state", "due")

    assert "cancelled 0 of" in manage(*flood)[1]
    assert "cancelled 3 of" in manage(*flood, "--state", "scheduled")[1]


@pytest.mark.parametrize(("state", "stored"), [("due", "queued"), ("scheduled", "scheduled")])
def test_due_and_scheduled_spare_the_runs_that_await_a_retry(state, stored):
    run_in(stored, tenant_id="acme")
    run_in(stored, tenant_id="acme", failures=1)

    assert runs.cancel_many(tenant_id="acme", state="retrying", dry_run=True).matched == 1
    assert runs.cancel_many(tenant_id="acme", state=state).changed == 1


def test_a_tenant_waits(steps):
    policy.put_default(4)
    worker_status(threads=16)
    add_runs("acme", 8)
    assert len(claim(16).leases) == 4

    assert "at its cap: 4 of 4 running" in steps.run()
    steps.run()
    assert len(claim(16).leases) == 4
    assert runs.explain_tenant("acme").reason == "running"
    steps.run()
    assert policy.inspect("acme").cap == 4


def test_failures_rise(steps, monkeypatch):
    def enqueue():
        return runs.enqueue(tasks.add, args=[1], tenant_id="acme", retry_limit=0)

    working = tasks.add.func.__code__
    monkeypatch.setattr(tasks.add.func, "__code__", (lambda left, right=1: 1 / 0).__code__)
    for _ in range(6):
        enqueue()
    drain()
    unrelated = run_in("failed", task_path=tasks.echo.module_path)
    assert states(task_path=SEND) == ["failed"] * 6

    steps.run()
    later = enqueue()
    drain()
    assert runs.explain(later).reason == "paused"

    monkeypatch.setattr(tasks.add.func, "__code__", working)
    steps.run()
    assert "6" in steps.run().split()
    assert states(task_path=SEND).count("failed") == 6
    steps.run()
    drain()

    assert states(task_path=SEND) == ["completed"] * 7
    assert states(pk=unrelated.pk) == ["failed"]


def test_runs_keep_retrying(steps):
    worker_status()
    add_runs(["acme", "globex"], 5, "scheduled", task_path=SEND, failures=9)
    add_runs("acme", 1, "scheduled", task_path=SEND)

    assert f"retry_loop: Runs that fail again and again: 10. Most often {SEND}." in steps.run(exit_code=1)
    steps.run()
    assert states() == ["queued"] * 10 + ["scheduled"]
    # They fail again.
    Run.objects.filter(wake_at__lte=ago(0)).update(failures=1, wake_at=ago(-600))
    steps.run()

    assert states() == ["cancelled"] * 10 + ["scheduled"]
    assert manage("tenantfair_health")[0] == 0


def test_leases_expire(steps):
    policy_in_force(lease_recovery="manual")
    first, last = run_in("claimed"), run_in("claimed", claim_attempts=5)
    assert not claim(2).leases

    listed = steps.run()
    assert re.search(rf"{first.run_id}.* retry", listed)
    assert re.search(rf"{last.run_id}.* dead_letter", listed)
    steps.run()
    assert "1 to be retried, 1 poisoned" in steps.run()
    steps.run()
    assert leases.reap(actor="ann").reason == "dry_run_only"
    steps.run()

    assert states() == ["queued", "scheduled"]
    assert leases.stale(10) == []
    assert not monitoring.totals().poisoned
