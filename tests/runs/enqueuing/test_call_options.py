"""The options of one call replace the task's, whichever way its run is created."""

import pickle
import sys
from datetime import timedelta

import pytest
from django.utils import timezone

from tenantfair import runs, task
from tenantfair.backend import task_options
from tenantfair.compat import InvalidTask
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant
from tenantfair.testing import drain, enqueued

pytestmark = pytest.mark.django_db


def limit_of(context):
    return context.running.monitor.control.timeout


@task(takes_context=True, timeout=20, retry_on=OSError, isolated=True)
def export(context, key=None):
    return limit_of(context)


@task(takes_context=True, timeout=20, unique_key=lambda key: key, debounce="1s")
def reindex(context, key):
    return limit_of(context)


@task(takes_context=True, timeout=20, retry_limit=1)
def stumble(context):
    """Snooze, fail twice, and then return the limits of all attempts."""
    context.checkpoint(limits := [*(context.state or []), limit_of(context)])
    if len(limits) == 1:
        context.snooze(delay="1s")
    if len(limits) < 4:
        raise OSError
    return limits


@task(on_end=export.using(timeout=90))
def watched(): ...


@pytest.fixture(autouse=True)
def _acme():
    with tenant("acme"):
        yield


def results():
    drain(now="1m", raise_errors=True)
    return [run.result for run in enqueued()]


WAYS = {
    "using": lambda: export.using(timeout="90s").using(tenant="acme").enqueue(),
    "task_options": lambda: task_options(timeout=90)(export).enqueue(),
    "pickled": lambda: pickle.loads(pickle.dumps(export.using(timeout=90, unique_key=1))).enqueue(),
    "enqueue": lambda: runs.enqueue(export.using(timeout=5), timeout=timedelta(seconds=90)),
    "unique_key": lambda: export.using(timeout=90, unique_key="a").enqueue(),
    "serial_key": lambda: export.using(timeout=90, serial_key="a").enqueue(),
    "debounce": lambda: reindex.using(timeout=90).enqueue("a"),
    "many": lambda: runs.enqueue_many([NewRun(task=export, timeout=90)]),
    "member": lambda: runs.enqueue_batch([NewRun.of(export.using(timeout=90))]),
}


@pytest.mark.parametrize("way", WAYS)
def test_the_attempt_has_the_time_limit_of_its_call(way):
    WAYS[way]()
    assert (results(), enqueued()[0].timeout) == ([90], 90)


def test_only_the_runs_that_name_a_limit_store_one():
    runs.enqueue_many(
        [NewRun(task=export), NewRun(task=export, timeout=90), NewRun.of(export.using(timeout=20))]
    )
    assert (results(), [run.timeout for run in enqueued()]) == ([20, 90, 20], [None, 90, 20])


def test_a_later_stage_keeps_its_limit():
    runs.enqueue_batch([NewRun.of(export)], then=[NewRun(task=export, timeout=90)])
    assert results() == [20, 90]


def test_an_on_end_task_has_its_own_limit_and_not_that_of_the_run():
    watched.using(timeout=5).enqueue()
    assert results() == [None, 90]


def test_a_duplicate_does_not_change_the_limit_but_a_follow_up_has_its_own():
    first = reindex.using(timeout=30).enqueue("a")
    assert reindex.using(timeout=60).enqueue("a").id == first.id
    assert results() == [30]

    export.using(unique_key="b", timeout=40).enqueue()
    Run.objects.filter(finished_at=None).update(state=1)  # it is under way
    task_options(unique_key=lambda key: key, debounce=0)(export).using(timeout=70).enqueue("b")
    assert results() == [30, 40, 70]


def test_the_limit_holds_after_a_snooze_a_retry_and_a_manual_retry():
    run_id = stumble.using(timeout=90).enqueue().id
    drain(now="1m")
    runs.retry(run_id)
    assert results() == [[90] * 4]


def test_using_sets_the_other_options():
    deadline = timezone.now() + timedelta(hours=1)
    first = reindex.using(unique_key=7, retry_limit=0, expires=deadline).enqueue("a")
    assert reindex.using(unique_key="7").enqueue("b").id == first.id
    run = runs.get(first.id)
    assert (run.debounce_key, run.retry_limit, run.expires_at) == ("7", 0, deadline)

    run = runs.get(export.using(serial_key=7, expires="5m").enqueue().id)
    assert (run.serial_key, run.expires_at - run.enqueued_at) == ("7", timedelta(minutes=5))


@pytest.mark.parametrize(
    "options",
    [
        {"timeout": 0},
        {"timeout": "soon"},
        {"retry_limit": -1},
        {"expires": "10:30"},
        {"unique_key": str},
        {"serial_key": ""},
        {"unique_key": 1, "serial_key": 1},
    ],
    ids=str,
)
def test_a_bad_option_is_refused(options):
    with pytest.raises(InvalidTask, match=next(iter(options))):
        export.using(**options)
    with pytest.raises(InvalidRun, match=next(iter(options))):
        runs.enqueue(export, **options)


@pytest.mark.parametrize(
    "options", [{"retry_on": KeyError}, {"retry_backoff": 1}, {"isolated": False}], ids=str
)
def test_a_copy_with_an_option_that_no_run_stores_is_refused(options):
    with pytest.raises(InvalidTask, match=f"{next(iter(options))} cannot be set for one call"):
        task_options(**options)(export).enqueue()
    assert not Run.objects.exists()


def test_a_task_that_a_copy_has_replaced_gets_the_options_of_that_copy(monkeypatch):
    original = export
    monkeypatch.setattr(sys.modules[__name__], "export", task_options(retry_on=KeyError, timeout=90)(export))
    original.enqueue()
    original.using(timeout=5).enqueue()
    assert results() == [90, 5]


def test_an_option_that_is_passed_as_an_argument_is_pointed_to_using():
    with pytest.raises(TypeError, match=r"using\(timeout=\.\.\.\)"):
        export.enqueue(timeout=5)
