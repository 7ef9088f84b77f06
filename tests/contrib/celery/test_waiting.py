"""`get()` reads little while it waits, and raises at once if it could never return."""

from datetime import timedelta

import pytest
from celery import chain, chord, group
from celery.exceptions import TimeoutError as CeleryTimeoutError
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from tenantfair import policy, runs
from tenantfair.contrib.celery import waiting
from tenantfair.contrib.celery.exceptions import ResultLost
from tenantfair.exceptions import WaitRefused
from tenantfair.models import Run, WorkerStatus
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.contrib.celery.stored import app, echo, stored_project, total, wait_for  # noqa: F401
from tests.support.worker_parts import running, until

pytestmark = pytest.mark.django_db(transaction=True)

SIGNATURES = {
    "task": lambda count: echo.s(1),
    "chain": lambda count: chain(echo.s(1), echo.s()),
    "group": lambda count: group(echo.s(1) for _ in range(count)),
    "chord": lambda count: chord([echo.s(1) for _ in range(count)], total.s()),
}


@pytest.mark.parametrize("kind", SIGNATURES)
def test_the_transaction_that_has_sent_a_task_cannot_wait_for_it(kind):
    with transaction.atomic(), pytest.raises(WaitRefused, match="after its commit"):
        SIGNATURES[kind](2).delay().get()


@pytest.mark.parametrize("kind", ["group", "chord"])
def test_a_poll_reads_no_more_of_a_large_group_than_of_a_small_one(kind, monkeypatch):
    monkeypatch.setattr(waiting, "PER_POLL", 3)
    lengths = []
    for count in (3, 30):
        result = SIGNATURES[kind](count).delay()
        with CaptureQueriesContext(connection) as queries, pytest.raises(CeleryTimeoutError):
            result.get(timeout=0)
        lengths.append([len(query["sql"]) for query in queries])
    assert lengths[0] == lengths[1]
    drain()
    assert result.get() in (30, [1] * 30)


def test_a_task_that_is_pruned_or_rolled_back_is_not_awaited():
    pruned = echo.delay(1)
    drain()
    runs.prune(older_than=timedelta(0), tenant_id=runs.ALL_TENANTS)
    with transaction.atomic():
        undone = echo.delay(1)
        transaction.set_rollback(True)
    for result in (pruned, undone):
        assert result.state == "PENDING"
        with pytest.raises(ResultLost):
            result.get()


def test_an_unknown_id_is_awaited_until_its_run_has_come_and_gone():
    result = app.AsyncResult("of another process")
    with pytest.raises(CeleryTimeoutError):
        result.get(timeout=0)
    echo.apply_async(task_id=result.id)
    waiting.sent.task_ids.clear()
    with pytest.raises(ResultLost):
        result.get(on_interval=Run.objects.all().delete)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("threads", "cap", "other_tenant", "refusal"),
    [(2, 1, "acme", "only slot"), (1, 2, "acme", "only thread"), (2, 1, "other", None), (2, 2, "acme", None)],
)
@pytest.mark.usefixtures("unshared_threads")
def test_a_task_may_wait_unless_it_keeps_the_other_from_starting(threads, cap, other_tenant, refusal):
    policy.synchronize()
    policy.put_override("acme", cap)
    with running(Worker(concurrency=threads, interval=0.05)):
        until(WorkerStatus.objects.exists, "the worker has reported")
        outcome = wait_for.delay(other_tenant).get(propagate=False)
    if refusal is None:
        assert outcome == "waited"
    else:
        assert (type(outcome), refusal in str(outcome)) == (WaitRefused, True)


def test_a_task_cannot_wait_in_drain():
    result = wait_for.delay("other")
    drain()
    with pytest.raises(WaitRefused, match="only thread"):
        result.get()


@pytest.mark.slow
@pytest.mark.parametrize(("threads", "reserve", "cap"), [(3, 0, 100), (4, 1, 100), (8, 0, 3)])
def test_tasks_that_together_keep_their_subtasks_from_starting_do_not_wait_for_ever(
    threads, reserve, cap, settings
):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "SHARE": "slots"}
    policy.synchronize()
    policy.put_override("acme", cap)
    results = [wait_for.delay("acme") for _ in range(4)]
    with running(Worker(concurrency=threads, reserve=reserve, interval=0.05)):
        outcomes = [result.get(propagate=False, timeout=30) for result in results]
    assert {type(each) for each in outcomes if each != "waited"} == {WaitRefused}
