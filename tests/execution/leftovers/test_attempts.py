"""A worker ends a task's processes at each step by which it stops the task."""

from __future__ import annotations

import asyncio
import math
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tenantfair import runs
from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.execution.leftovers import attempts as ending
from tenantfair.utils.process_table import read
from tenantfair.worker import Worker
from tenantfair.worker.services import timeouts
from tests.execution.leftovers.rig import wait
from tests.support.worker_parts import running, until

pytestmark = pytest.mark.django_db(transaction=True)

PIDS: list[int] = []
COPIES: list[int] = []


@pytest.fixture(autouse=True)
def _cleared():
    for each in (PIDS, COPIES):
        each.clear()


@task_options(retry_backoff=0)
@task
def sleep_in_a_process():
    with subprocess.Popen(["sleep", "90"]) as process:
        COPIES.append(sum(read(pid) is not None for pid in PIDS) + 1)
        PIDS.append(process.pid)
        process.wait()


AWAITED = []


@task_options(retry_backoff=0)
@task
async def await_a_process():
    process = await asyncio.create_subprocess_exec("sleep", "90")
    COPIES.append(sum(read(pid) is not None for pid in PIDS) + 1)
    PIDS.append(process.pid)
    AWAITED.append(process)
    await process.wait()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("sleep", [sleep_in_a_process, await_a_process])
def test_a_retry_after_a_time_limit_never_runs_beside_the_earlier_process(settings, monkeypatch, sleep):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "STOP_GRACE": 600, "DEFAULT_TIMEOUT": 1}
    monkeypatch.setattr(timeouts, "_INTERRUPT_SHARE", 0)
    run_id = runs.enqueue(sleep, tenant_id="a", retry_limit=1)

    with running(Worker(listen=False, interval=0.05)):
        until(lambda: runs.get(run_id).state == "failed", "the run fails")

    assert COPIES == [1, 1]
    assert not any(map(read, PIDS))
    while AWAITED:
        AWAITED.pop()._transport.close()  # or asyncio warns of the killed process in a later test


@pytest.mark.slow
def test_the_processes_of_an_abandoned_thread_end(settings, monkeypatch):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "STOP_GRACE": 0.1}
    monkeypatch.setattr(timeouts, "_INTERRUPT_SHARE", math.inf)
    run_id = runs.enqueue(sleep_in_a_process, tenant_id="a")

    with running(Worker(listen=False, interval=0.05)):
        (pid,) = until(lambda: PIDS, "the process starts")
        runs.cancel(run_id)

        until(lambda: not read(pid), "the process ends")


JOBS = SimpleNamespace()


@task
async def await_a_job(number):
    def job():
        if number == 1:
            JOBS.begun.set()
            wait(JOBS.released)
        JOBS.ended.append(number)
        JOBS.released.set()

    await asyncio.get_running_loop().run_in_executor(JOBS.pool, job)


@pytest.mark.slow
@pytest.mark.parametrize("event_loop", [False, True])
def test_the_next_run_of_a_key_waits_for_the_jobs_of_a_stopped_attempt(settings, monkeypatch, event_loop):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "STOP_GRACE": 600, "HEARTBEAT_INTERVAL": 0.1}
    JOBS.begun, JOBS.released, JOBS.ended = threading.Event(), threading.Event(), []
    # The first job ends once its attempt waits for it, or else after the second.
    clock = SimpleNamespace(monotonic=time.monotonic, sleep=lambda _: JOBS.released.set())
    monkeypatch.setattr(ending, "time", clock)
    first, second = (runs.enqueue(await_a_job, args=[n], tenant_id="a", serial_key="k") for n in (1, 2))

    with ThreadPoolExecutor(2) as JOBS.pool, running(Worker(event_loop=event_loop, interval=0.05)):
        wait(JOBS.begun)
        runs.cancel(first)
        runs.wait(second, timeout=60)
    assert JOBS.ended == [1, 2]
