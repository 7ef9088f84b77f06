"""What the tasks and the driver write down.

Times are those of the wall clock, which the servers share, so that they compare with the time of a claim.
"""

import os
import time
import uuid
from contextlib import contextmanager, suppress

from tenantfair.execution import AttemptEnded
from tests.long.processes import ledger

# The name of the worker command, which all its processes inherit.
WORKER = "SOAK_WORKER"
# The number of that command's start.
COMMAND = "SOAK_COMMAND"


def process(pid):
    """Return a name for one of this command's processes. In PID namespaces, the ids alone repeat."""
    return f"{os.environ[COMMAND]}:{pid}"


def write(event, **facts):
    ledger.append({"event": event, "at": time.time(), **facts})


@contextmanager
def during(event, **facts):
    """Write a line after the block, with the time at which it began and the facts that it has added."""
    began = time.time()
    yield facts
    write(event, began=began, **facts)


@contextmanager
def execution(context, **facts):
    """Write down the start of a task's body and its end. A process that dies writes no end."""
    lease, number = context.running.lease, uuid.uuid4().hex
    write(
        "start",
        execution=number,
        run=str(lease.run_id),
        tenant=lease.tenant_id,
        task=lease.task_path.rpartition(".")[2],
        queue=lease.queue_name,
        database=lease.database,
        worker=os.environ[WORKER],
        pid=process(os.getpid()),
        ancestors=_ancestors(),
        attempt=lease.attempt,
        claimed=lease.claimed_at.timestamp(),
        first_claimed=lease.started_at.timestamp(),
        is_admission=lease.work_class == "queued_ready",
        is_isolated=ledger.is_isolated(),
        facts=facts,
    )
    try:
        yield
        write("end", execution=number, outcome="returned")
    except BaseException as error:
        # An interruption can also arrive during the write above. The later line counts.
        write("end", execution=number, outcome=str(error) if isinstance(error, AttemptEnded) else "raised")
        raise


def _ancestors():
    """Return the ancestors up to the worker of a task process, or the supervisor of a worker."""
    found = [os.getppid()]
    with suppress(OSError):  # it has just been killed
        while ledger.is_isolated(found[-1]):
            found.append(ledger.parent_of(found[-1]))
    return list(map(process, found))
