"""Tasks that tell in which process they run."""

import os
import signal

from django.conf import settings

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.processes import ledger

_KEPT = []


@task
def where():
    assert ledger.is_isolated()
    return {"pid": os.getpid(), "is_fork": os.getpid() != settings.SET_UP_IN}


@task_options(isolated=True)
@task
def where_apart():
    return where.call()


@task
def use_main_thread():
    """Raise outside the main thread, and leave SIGTERM deadly."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    return where.call()


@task
def grow():
    _KEPT.append(b"x" * (200 << 20))
    return where.call()
