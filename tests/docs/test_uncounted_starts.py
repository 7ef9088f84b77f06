"""Each cause of an uncounted start, against each guard that the manual names for it."""

import pytest
from django.db import connection
from django.db.models.functions import Now

from tenantfair import claim, policy, runs, task
from tenantfair.exceptions import DoNotRetry, TaskTimeout
from tenantfair.models import Run
from tests.contrib.celery.conftest import celery_project  # noqa: F401
from tests.contrib.celery.stored import app, stored_project  # noqa: F401
from tests.support.docs_pages import DOCS, table
from tests.support.worker_parts import ExecutorRig

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

GUARDS = ["MAX_ATTEMPTS", "redelivered", "manual recovery", "a checkpoint"]
# The guide to idempotent tasks says that a checkpoint covers every cause.
COVERS = {
    cause: [*covers, "yes"] for cause, *covers in table(DOCS / "celery.md", "Keep a task from starting again")
}
# The task's work. The first attempt then calls what is left here.
mails, faults = [], []


def work():
    mails.append(1)
    while faults:
        faults.pop()()


@app.task(name="mail once", bind=True)
def celery_mail(self, is_guarded):
    if is_guarded and self.request.delivery_info.get("redelivered"):
        raise RuntimeError
    work()


@task(takes_context=True, retry_limit=0)
def mail(context):
    if context.state == "started":
        raise DoNotRetry
    context.checkpoint("started")
    work()


@pytest.fixture
def rig():
    mails.clear()
    yield (rig := ExecutorRig())
    assert rig.executor.stop(30)


@pytest.fixture
def causes(rig, monkeypatch):
    def held():
        return next(iter(rig.context.leases.unconcluded()))

    def be_cut_off():
        held().monitor.control.cut_off()

    def be_held_up():
        monkeypatch.setattr(rig.context.leases, "was_held_up", lambda held: True)
        raise TaskTimeout("another task has kept the GIL")

    return {
        "the database was down": lambda: connection.cursor().execute(
            "SELECT pg_terminate_backend(pg_backend_pid())"
        ),
        "its worker stopped it, as at the end of `--drain-timeout`": be_cut_off,
        "another task held it up past its time limit": be_held_up,
        "you called `runs.interrupt()`": lambda: runs.interrupt(held().lease.run_id),
    }


@pytest.mark.parametrize("guard", GUARDS)
@pytest.mark.parametrize("cause", COVERS)
def test_a_guard_covers_the_causes_that_the_manual_says(rig, causes, settings, cause, guard):
    changes = {"MAX_ATTEMPTS": {"MAX_ATTEMPTS": 1}, "manual recovery": {"LEASE_RECOVERY": "manual"}}
    settings.TENANTFAIR = settings.TENANTFAIR | changes.get(guard, {})
    policy.synchronize()
    faults[:] = [causes[cause]]
    mail.enqueue() if guard == "a checkpoint" else celery_mail.delay(guard == "redelivered")

    for _ in range(2):
        Run.objects.exclude(wake_at=None).update(wake_at=Now())
        for lease in claim.claim_due(1).leases:
            rig.launch(lease)
            runs.finish([rig.next_outcome()])

    assert len(mails) == {"yes": 1, "no": 2}[COVERS[cause][GUARDS.index(guard)]]
