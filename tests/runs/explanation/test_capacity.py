"""Workers are the cause of a wait only as far as the live ones that serve the queue say so."""

from datetime import timedelta

import pytest
from django.db.models.functions import Now

from tenantfair.runs.explanation.capacity import read_capacity
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize(
    ("workers", "cause"),
    [
        ([], "no_worker"),
        ([{"queues": ["mail"]}], "no_worker"),
        ([{"is_draining": True}], "no_worker"),
        ([{"seen_at": Now() - timedelta(minutes=1)}], "no_worker"),
        ([{"busy": 4}], "workers_full"),
        ([{"busy": 4}, {"queues": ["mail"]}], "workers_full"),
        ([{"busy": 4}, {"busy": 3, "queues": ["mail", "default"]}], "awaiting_turn"),
    ],
)
def test_the_cause_for_a_queue(workers, cause):
    for fields in workers:
        report_worker(**fields)
    assert read_capacity().cause("default") == cause


def test_no_queue_stands_for_any_queue():
    report_worker(queues=["mail"])
    assert read_capacity().cause(None) == "awaiting_turn"
