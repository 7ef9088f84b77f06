"""The receivers of `task_finished` get a connection that works, whatever the task has left."""

import pytest
from django.db import connection

from tenantfair.compat import signals, task
from tenantfair.execution import execute
from tenantfair.models import Run
from tests.execution.test_execute import lease_on


@task
def leave_query_running(divisor):
    connection.ensure_connection()
    connection.connection.pgconn.send_query(b"SELECT 1")  # its answer is never read
    return 1 / divisor


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("divisor", "status"), [(1, "SUCCESSFUL"), (0, "FAILED")])
def test_a_receiver_can_query_after_an_interrupted_query(divisor, status, request):
    heard = []

    def receiver(task_result, **_):
        heard.append((task_result.status, Run.objects.count()))

    signals.task_finished.connect(receiver)
    request.addfinalizer(lambda: signals.task_finished.disconnect(receiver))
    execute(lease_on(leave_query_running, divisor, retry_limit=0))
    assert heard == [(status, 0)]
