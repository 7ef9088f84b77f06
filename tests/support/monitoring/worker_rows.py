"""Rows of the table of workers, without a worker process."""

from uuid import uuid4

from tenantfair.models import WorkerStatus


def report_worker(**fields):
    """Store what an idle worker with four threads for all queues would report, changed by `fields`."""
    defaults = {"worker_id": uuid4().hex, "host": "box", "pid": 1, "version": "1", "threads": 4}
    return WorkerStatus.objects.create(**defaults | fields)
