"""Tasks that tell in which process they run."""

import os

from django.conf import settings

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.processes import ledger


@task
def where():
    assert ledger.is_isolated()
    return {"pid": os.getpid(), "is_fork": os.getpid() != settings.SET_UP_IN}


@task_options(isolated=True)
@task
def where_apart():
    return where.call()
