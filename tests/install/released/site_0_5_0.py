"""The project of `site_0_4_0`, which now also uses what tenantfair 0.5.0 added."""

import serving

serving.LATER_SETTINGS |= {
    "KEEP_PROGRESS": True,
    "TENANT_MODEL": "auth.User.username",
    "EVENT_LOOP_SYNC_CONNECTIONS": 5,
}

# ruff: noqa: E402
import site_0_3_0
import site_0_4_0
from site_0_4_0 import *  # noqa: F403

import tenantfair
from tenantfair import runs
from tenantfair.models import Run

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_4_0.__name__, __name__)
site_0_3_0.FINISHED |= {"serial key": [1, 2, 3], "timed wait": [["approved"]]}


@tenantfair.task(takes_context=True, serial_key=lambda number: "account")
def deliver(context, number):
    if number == 1 and context.state is None:
        context.snooze(delay="1d", state="awake")
    return Run.objects.filter(tenant_id="serial key", status="completed").count() + 1


@tenantfair.task(takes_context=True)
def approve(context):
    if not (context.signals or context.timed_out):
        context.progress(1, 2, message="asked")
        context.wait(timeout="1d")
    return context.signals


def populate():
    """Also leave runs behind a serial key, and one in a timed wait with its progress."""
    for number in (1, 2, 3):
        runs.enqueue(deliver, args=[number], tenant_id="serial key", priority=number)
    approve.using(tenant="timed wait").enqueue()
    return site_0_4_0.populate()


def finish(sent, flags=""):
    """Check that the progress was kept and that a signal ends the wait, and then lift every hold."""
    waiting = Run.objects.get(tenant_id="timed wait").run_id
    assert runs.status(waiting, tenant_id="timed wait").message == "asked"
    assert runs.signal(waiting, "approved").state == "queued"
    site_0_4_0.finish(sent, flags)
