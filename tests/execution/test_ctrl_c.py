"""Ctrl-C stops `drain()` and the immediate backend. A task's own `KeyboardInterrupt` fails one attempt."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from tenantfair import runs, task
from tenantfair.models import Run
from tenantfair.testing import drain

starts = []


@task(retry_limit=1)
def press(is_real):
    starts.append(is_real)
    if is_real:
        signal.raise_signal(signal.SIGINT)
    raise KeyboardInterrupt


def interrupt(*_):
    raise KeyboardInterrupt


@pytest.fixture(autouse=True, params=[signal.default_int_handler, interrupt])
def handler(request):
    starts.clear()
    before = signal.signal(signal.SIGINT, request.param)
    yield
    assert signal.signal(signal.SIGINT, before) is request.param


@pytest.fixture
def immediate(settings):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.immediate.ImmediateBackend"}}


@pytest.mark.django_db
def test_it_stops_a_drain_and_leaves_no_run_claimed():
    for is_real in (False, True, False):
        press.using(tenant="acme").enqueue(is_real)

    with pytest.raises(KeyboardInterrupt):
        drain()

    assert (starts, Run.objects.exclude(claim_token=None).count()) == ([False, True], 0)
    assert [type(outcome) for outcome in drain()] == [runs.Retry]


def test_it_stops_the_immediate_backend(immediate):
    with pytest.raises(KeyboardInterrupt):
        press.using(tenant="acme").enqueue(is_real=True)

    assert starts == [True]


def test_the_immediate_backend_retries_a_task_that_raises_it_in_any_thread(immediate):
    enqueue = press.using(tenant="acme").enqueue
    with ThreadPoolExecutor(1) as pool:
        results = [enqueue(is_real=False), pool.submit(enqueue, is_real=False).result()]

    assert [(result.status, len(result.errors)) for result in results] == [("FAILED", 2)] * 2
