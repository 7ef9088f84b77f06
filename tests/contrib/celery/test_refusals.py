"""A refused connection costs a Celery task none of its retries."""

import pytest
from django.db.models.functions import Now

from tenantfair import runs
from tenantfair.execution import LeaseMonitor, execute
from tenantfair.models import Run
from tests.contrib.celery.stored import app, calls, errback, stored_project  # noqa: F401
from tests.contrib.celery.test_attempts import lease
from tests.support.db.refusals import connect_as, refused_role  # noqa: F401

pytestmark = pytest.mark.django_db(transaction=True)


def connect_twice(self, role):
    calls.append(self.request.retries)
    if len(calls) <= 2:
        connect_as(role)


RETRYING = {"autoretry_for": (Exception,), "default_retry_delay": 0}
OPTIONS = {"plain": {}, "retrying": RETRYING, "out of retries": RETRYING | {"max_retries": 0}}


@pytest.mark.parametrize("name", OPTIONS)
def test_a_refused_task_starts_again_later_with_all_its_retries(name, refused_role, request):  # noqa: F811
    task = app.task(name=name, bind=True, shared=False, **OPTIONS[name])(connect_twice)
    request.addfinalizer(lambda: app.tasks.unregister(name))
    result = task.apply_async([refused_role], link_error=errback.s())

    for _ in range(2):
        outcome = execute(lease(), monitor=LeaseMonitor(excuses=lambda error: True))
        assert outcome.delay.total_seconds() >= 1
        runs.finish([outcome])
        Run.objects.update(wake_at=Now())
    runs.finish([execute(lease())])

    assert (result.state, calls, Run.objects.get().failures) == ("SUCCESS", [0, 0, 0], 0)
