"""Each cause of an uncounted start, against each guard that the manual names for it."""

import pytest
from django.db import connection
from django.db.models.functions import Now

from tenantfair import claim, policy, runs, task
from tenantfair.exceptions import DoNotRetry, TaskTimeout
from tenantfair.models import Run
from tests.contrib.celery.conftest import celery_project  # noqa: F401
from tests.contrib.celery.stored import app, stored_project  # noqa: F401
from tests.support.worker_parts import ExecutorRig

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

GUARDS = ["Celery's default", "manual recovery", "a checkpoint"]
CAUSES = ["an outage", "a drain", "a neighbour", "an interrupt"]
# The task's work. The first attempt then calls what is left here.
mails, faults = [], []


def work():
    mails.append(1)
    while faults:
        faults.pop()()


@app.task(name="mail once")
def celery_mail():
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
        "an outage": lambda: connection.cursor().execute("SELECT pg_terminate_backend(pg_backend_pid())"),
        "a drain": be_cut_off,
        "a neighbour": be_held_up,
        "an interrupt": lambda: runs.interrupt(held().lease.run_id),
    }


@pytest.mark.parametrize("guard", GUARDS)
@pytest.mark.parametrize("cause", CAUSES)
def test_a_guard_covers_the_causes_that_the_manual_says(rig, causes, settings, monkeypatch, cause, guard):
    if guard == "manual recovery":
        settings.TENANTFAIR = settings.TENANTFAIR | {"LEASE_RECOVERY": "manual"}
        monkeypatch.setattr(celery_mail, "acks_late", True)
    policy.synchronize()
    faults[:] = [causes[cause]]
    mail.enqueue() if guard == "a checkpoint" else celery_mail.delay()

    for _ in range(2):
        Run.objects.exclude(wake_at=None).update(wake_at=Now())
        for lease in claim.claim_due(1).leases:
            rig.launch(lease)
            runs.finish([rig.next_outcome()])

    assert len(mails) == (2 if (guard, cause) == ("manual recovery", "an interrupt") else 1)
