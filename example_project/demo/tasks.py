"""The demo's tasks: one books a short statement, one stands in for work of a given length, one crashes."""

import resource
import signal
import time

from example_project.statements.tasks import book_part, close_import
from tenantfair import task


@task
def book_whole(import_id: int) -> None:
    """Book a statement of one part in a single run, so that the demo's figures count statements."""
    book_part.call(import_id, 0)
    close_import.call(import_id)


@task
def stand_in(user: str, seconds: float) -> None:
    """Sleep for `seconds`. `user` names the job's owner under FIFO, where runs have no tenant."""
    time.sleep(seconds)


@task
def crash() -> None:
    """Kill this process, as a fault in a C library does."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    signal.raise_signal(signal.SIGSEGV)
