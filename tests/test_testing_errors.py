"""`drain(raise_errors=True)` fails the test whose task fails."""

import traceback

import pytest

from tenantfair import runs
from tenantfair.exceptions import InvalidPayload
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.support import tasks

pytestmark = pytest.mark.django_db


def enqueue(task, *args, **options):
    return runs.enqueue(task, args=args, tenant_id="acme", **options)


@pytest.mark.parametrize("task", [tasks.fail, tasks.fail_async], ids=lambda task: task.name)
@pytest.mark.parametrize(("retry_limit", "state"), [(0, "failed"), (1, "scheduled")])
def test_it_raises_the_tasks_own_exception_once_the_outcome_is_stored(task, retry_limit, state):
    failing, later = enqueue(task, "why", retry_limit=retry_limit), enqueue(tasks.add, 1)

    with pytest.raises(ValueError, match="why") as caught:
        drain(raise_errors=True)

    frame, _ = list(traceback.walk_tb(caught.tb))[-1]
    assert (frame.f_code, frame.f_locals) == (task.func.__code__, {"text": "why"})
    assert (runs.get(failing).state, runs.get(failing).failures) == (state, 1)
    assert (runs.get(later).state, runs.get(later).claim_attempts) == ("queued", 0)
    assert [each.lease.run_id for each in drain(raise_errors=True)] == [later]


def test_it_raises_for_a_result_that_cannot_be_stored(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 10}
    enqueue(tasks.pair, 1, 2)
    with pytest.raises(InvalidPayload, match="MAX_PAYLOAD_BYTES is 10"):
        drain(raise_errors=True)


def test_it_raises_for_a_task_that_cannot_be_imported():
    enqueue(tasks.add, 1)
    Run.objects.update(task_path="tests.support.tasks.gone")
    with pytest.raises(RuntimeError, match="gone"):
        drain(raise_errors=True)


def test_a_wait_is_no_error():
    enqueue(tasks.approval)
    assert [type(each) for each in drain(raise_errors=True)] == [runs.Waiting]
