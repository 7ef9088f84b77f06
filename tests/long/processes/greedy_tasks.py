"""Tasks that take all the memory that their process may have."""

import time

from tenantfair import task
from tenantfair.worker.services.completer import Completer


@task
def hoard():
    kept, size = [], 1 << 24
    while size > 16:
        try:
            kept.append(bytes(size))
        except MemoryError:
            size //= 2
    time.sleep(0.3)  # the fault under test: the worker runs meanwhile without free memory
    kept.append(bytes(1 << 24))


@task
def leave_no_memory_for_the_outcome():
    """Make the worker's next step in this process fail. Its restart is isolated, and so harms nothing."""

    def fail(*_):
        raise MemoryError

    Completer.conclude = fail
