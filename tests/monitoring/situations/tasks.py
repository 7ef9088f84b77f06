"""The tasks of the situations. `work` does whatever its arguments say, so that one name fits all banners."""

import os
import signal
import time

from django.contrib.auth.models import Group

from tenantfair import policy, task

BROKEN_SCHEDULE = {"digest": {"task": f"{__name__}.work", "every": 1, "tenants": f"{__name__}.no_customers"}}


def no_customers():
    raise ConnectionError


@task(takes_context=True, retry_limit=0, retry_backoff=lambda failures: 0.2 if failures < 8 else 3600)
def work(context, seconds=0, then=None, failures=0, progress=False):
    if context.attempt <= failures:
        raise OSError
    steps = int(seconds) + 1 if progress else 1
    for step in range(steps):
        if progress:
            context.progress(step)
        time.sleep(seconds / steps)  # the task's work, which holds its thread
    match then:
        case "query":
            Group.objects.count()
        case "crash":
            os.kill(os.getpid(), signal.SIGKILL)
        case "wait":
            context.wait()
        case "multiply":
            for _ in range(2):
                work.enqueue(seconds=seconds, then=then)
        case "429":
            policy.pause_queue("llm", until="4s")
            context.snooze(delay="4s")
        case "429 once" if context.state is None:
            policy.pause_queue("llm", until="4s")
            context.checkpoint(True)
            context.snooze(delay="4s")


@task(retry_limit=0)
def invoice():
    raise OSError


if os.environ.get("SITUATION_IS_DEPLOYED"):

    @task
    def newsletter(*args):
        pass
