"""A task that stands in for work of a given length."""

import time

# `from django.tasks import task` on Django 6; on 5.2 it comes from the backport.
from tenantfair.compat import task


@task
def stand_in(user: str, seconds: float) -> None:
    """Sleep for `seconds`. `user` names the job's owner under FIFO, where runs have no tenant."""
    time.sleep(seconds)
