"""Tasks overrun their time limits, and are stopped."""

import asyncio
import time

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.tenants import QUIET

# Counted in naps, which do not pass while a process is stopped.
NAPS = 600


@task_options(timeout=0.3, retry_limit=0)
@task(takes_context=True)
def slow(context):
    with record.execution(context):
        for _ in range(NAPS):
            time.sleep(0.05)


@task_options(timeout=0.3, retry_limit=0)
@task(takes_context=True)
async def slow_async(context):
    with record.execution(context):
        for _ in range(NAPS):
            await asyncio.sleep(0.05)


def act_enqueue(soak, rng):
    for kind in soak.rounds(rng, [slow, slow_async], pause=5):
        soak.enqueue(kind, rng.choice(QUIET), ends=("failed", "TaskTimeout"))


def rule_a_task_is_stopped_at_its_limit(history):
    for one in history.of(slow) + history.of(slow_async):
        if one.outcome == "returned":
            yield f"{one} ran to its end"
