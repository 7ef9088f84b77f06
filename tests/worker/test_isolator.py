"""Which runs the isolator sends to a task process."""

import pytest

from tenantfair.worker.task_processes.isolator import Isolator
from tests.support.factories import claimed_lease
from tests.support.worker_parts import hold, worker_context

pytestmark = pytest.mark.django_db


def test_a_shielded_run_that_arrives_during_an_import_keeps_that_task_out_of_a_thread(monkeypatch):
    context, lease = worker_context(), claimed_lease()
    isolator = Isolator(context.config)
    isolator.use(object())
    assert not isolator.wants(lease)
    shielded = hold(context, claimed_lease()._replace(work_class="expired", attempt=3))

    monkeypatch.setattr(isolator, "is_requested", lambda _: isolator.shield([shielded]))

    assert isolator.wants(lease)
