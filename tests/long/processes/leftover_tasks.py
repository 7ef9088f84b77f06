"""Tasks that wait for a process which a worker cannot kill by itself."""

import multiprocessing
import os
import subprocess

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.processes.limited_tasks import _loop


def _in_pool(line):
    with multiprocessing.get_context("fork").Pool(1) as pool:
        pool.apply(os.system, [line])


STARTS = {
    "system": os.system,
    "pool": _in_pool,
    "popen": lambda line: subprocess.Popen(line, shell=True),
    "detached": lambda line: subprocess.Popen(line, shell=True, start_new_session=True),
}


@task_options(timeout=2, retry_backoff=3600)
@task
def outlast(how, path):
    STARTS[how](f"echo $$ > {path}; exec sleep 90")
    _loop()
