"""A task that stands in for work of a given length, and one that crashes."""

import resource
import signal
import time

# `from django.tasks import task` on Django 6; on 5.2 it comes from the backport.
from tenantfair.compat import task


@task
def stand_in(user: str, seconds: float) -> None:
    """Sleep for `seconds`. `user` names the job's owner under FIFO, where runs have no tenant."""
    time.sleep(seconds)


@task
def crash() -> None:
    """Kill this process, as a fault in a C library does."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    signal.raise_signal(signal.SIGSEGV)
