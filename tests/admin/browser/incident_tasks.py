"""Tasks that are broken while a file of that name is in the folder FAULTS. Deleting it deploys the fix."""

import os
import signal
import threading
import time
from pathlib import Path

from tenantfair.backend import task_options
from tenantfair.compat import task


def is_broken(name):
    return (Path(os.environ["FAULTS"]) / name).exists()


def customers():
    if is_broken("customers"):
        raise ConnectionError
    return []


@task_options(retry_limit=0)
@task
def work():
    if is_broken("work"):
        raise TimeoutError
    if is_broken("crash"):
        if threading.current_thread() is not threading.main_thread():
            os.kill(os.getppid(), signal.SIGKILL)  # the supervisor too, so that the lease is left to expire
        os.kill(os.getpid(), signal.SIGKILL)


# Five quick attempts, and then a long wait.
@task_options(retry_limit=1000, retry_backoff=lambda failures: 3600 * (failures // 5))
@task
def insist():
    if is_broken("insist"):
        raise TimeoutError


@task
def hang():
    while is_broken("hang"):
        time.sleep(0.05)


def __getattr__(name):
    if name == "renamed" and not is_broken("renamed"):
        return work
    raise AttributeError(name)
