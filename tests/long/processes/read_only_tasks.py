"""Tasks that write no ledger."""

import ctypes

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.processes import ledger


@task_options(isolated=True)
@task
def apart():
    assert ledger.is_isolated()


@task_options(timeout=1, retry_backoff=3600)
@task
def freeze():
    ctypes.PyDLL(None).sleep(120)
