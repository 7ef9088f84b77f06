"""What the tests of the shared event loop have in common."""

from uuid import uuid4

from tenantfair import runs
from tests.support.worker_parts import until

TIMEOUT = "tenantfair.exceptions.TaskTimeout"


def gate():
    return str(uuid4())


def enqueue(task, *args, tenant="acme", **options):
    return runs.enqueue(task, args=list(args), tenant_id=tenant, **options)


def end_of(run_id):
    """Wait until the run has finished, and return its state and the classes of its errors."""
    until(lambda: runs.get(run_id).finished_at, "the run finishes")
    view = runs.get(run_id)
    return [view.state, *(error["exception_class_path"] for error in view.errors)]


def records(caplog, event):
    return [record for record in caplog.records if getattr(record, "event", None) == event]
