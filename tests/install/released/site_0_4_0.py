"""The project of `site_0_3_0`, which now also uses what tenantfair 0.4.0 added."""

from datetime import timedelta

import serving

serving.LATER_SETTINGS |= {"RESERVE": 2, "KEEP_CONNECTIONS": True, "QUEUE_LIMITS": {"calls": {"cap": 2}}}

# ruff: noqa: E402
import site_0_3_0 as earlier
from site_0_3_0 import *  # noqa: F403

import tenantfair
from tenantfair import policy, runs
from tenantfair.models import Run

earlier.MANAGE = earlier.MANAGE.replace(earlier.__name__, __name__)
earlier.FINISHED |= {"limited queue": [1, 2, 3], "paused queue": [3]}


@tenantfair.task(timeout="1h")
def call(number: int) -> int:
    return number


def populate():
    """Also leave runs behind a queue's empty bucket and behind its timed pause."""
    policy.limit_queue("calls", rate="1/d", burst=1)
    policy.pause_queue("mail", until=timedelta(days=1))
    for number in (1, 2, 3):
        runs.enqueue(call, args=[number], tenant_id="limited queue", queue_name="calls")
    runs.enqueue(call, args=[3], tenant_id="paused queue", queue_name="mail")
    return earlier.populate()


def finish(sent, flags=""):
    """Check that the bucket is still empty and the pause still holds, and then lift every hold."""
    held = Run.objects.filter(queue_name__in=["calls", "mail"], finished_at=None)
    for run in held:
        runs.interrupt(run.run_id)
    earlier.succeed("tenantfair_worker --batch --queue=calls --queue=mail --pool=processes --concurrency=3")
    assert held.all().count() == 3
    policy.limit_queue("calls", rate=None)
    policy.resume_queue("mail")
    earlier.finish(sent, flags)
