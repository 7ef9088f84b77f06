"""One tenant's tasks end or block their process, and other tenants ask for processes of their own.

The rules of delivery show that the quiet tenants' runs end all the same, and repeat only beside a crash.
"""

import os
import signal
import time

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.history import crowds, grouped
from tests.long.soak.tenants import ALIASES, QUIET


@task(takes_context=True)
def crash(context, by_signal):
    with record.execution(context):
        worker = os.environ[record.WORKER]
        record.write(
            "disturbance", began=time.time(), kind="crash", target=worker, pid=record.process(os.getpid())
        )
        if by_signal:
            os.kill(os.getpid(), signal.SIGKILL)
        os._exit(3)


@task_options(timeout=0.3, retry_limit=0)
@task(takes_context=True)
def hang(context):
    with record.execution(context):
        time.sleep(600)


@task_options(isolated=True)
@task(takes_context=True)
def apart(context):
    with record.execution(context):
        time.sleep(0.3)


def act_misbehave(soak, rng):
    for kind in soak.rounds(rng, [crash, hang], pause=5):
        tenant = f"{rng.choice(ALIASES)}-rogue-{rng.randrange(3)}"
        if kind is crash:
            soak.enqueue(crash, tenant, rng.random() < 0.5, ends=("poisoned", "ProcessDied"))
        else:
            soak.enqueue(hang, tenant, ends=("failed", "TaskTimeout"))


def act_isolate(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=2):
        soak.enqueue(apart, tenant)


def rule_an_isolated_run_is_alone(history):
    for executions in grouped(history.executions, lambda one: one.pid).values():
        for one, running in crowds(executions):
            if len(running) > 1 and any(other.task == apart.name for other in running):
                yield f"{one} shared its process with {running[0]}"
