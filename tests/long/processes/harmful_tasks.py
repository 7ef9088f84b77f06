"""Tasks that harm their process, and their neighbours. Each hang ends by itself."""

import asyncio
import ctypes
import logging
import os
import resource
import signal
import subprocess
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

from django.db import connection, transaction

from tenantfair import runs
from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.exceptions import BacklogFull
from tenantfair.worker import claim_ahead as ahead
from tests.long.processes import ledger, tasks
from tests.long.processes.limited_tasks import HANGS

QUIET = [f"quiet-{number}" for number in range(1, 6)]
_SHARED_LOCK = threading.Lock()
_NEIGHBOUR_WAITS, _GIL_WAS_HELD = threading.Event(), threading.Event()
_END = time.monotonic() + 90


def _segfault():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)


def _kill_container():
    """End the worker and its supervisor at once, as the end of a container does."""
    if not ledger.is_isolated():
        os.kill(os.getppid(), signal.SIGKILL)
    _segfault()


def _keep(lock):
    """Leave a lock taken, as an interruption does that arrives between `acquire()` and `try`."""
    try:
        HANGS["loop"]()
    finally:
        lock.acquire()


def _crash_behind_a_detached_fork():
    """Crash while a process outside the group holds all that this one has open."""
    read, write = os.pipe()
    if os.fork() == 0:
        os.setsid()
        os.write(write, b".")
        while not (Path(os.environ[ledger.VARIABLE]).parent / "done").exists() and time.monotonic() < _END:
            time.sleep(0.1)
        os._exit(0)
    os.read(read, 1)
    os._exit(3)


HARMS = HANGS | {
    "detached_fork": _crash_behind_a_detached_fork,
    "nothing": lambda: None,
    "segfault": _segfault,
    "exit": lambda: os._exit(3),
    # What the kernel does to a process that has taken too much memory.
    "memory": lambda: os.kill(os.getpid(), signal.SIGKILL),
    "container": _kill_container,
    "lock": lambda: _keep(_SHARED_LOCK),
    "logging_lock": lambda: _keep(logging.getLogger("tenantfair").handlers[0].lock),
    "query": lambda: connection.cursor().execute("SELECT pg_sleep(90)"),
}


@task
def claim_ahead():
    """Make this worker claim ahead from now on, and let the leases wait for ever."""
    ahead._PROOF, ahead.LONGEST_WAIT_SECONDS = -5, 1e9
    ahead.ClaimAhead.note_run = lambda *_, **__: None


@task(takes_context=True)
def unlimited(context, how):
    with ledger.execution(context):
        HARMS[how]()


@task_options(timeout=1, retry_backoff=3600)
@task(takes_context=True)
def limited(context, how):
    with ledger.execution(context):
        HARMS[how]()


@task_options(isolated=True, timeout=1, retry_backoff=3600)
@task(takes_context=True)
def apart(context, how):
    with ledger.execution(context):
        HARMS[how]()


@task_options(isolated=True)
@task
def apart_unlimited(how):
    HARMS[how]()


@task_options(isolated=True, timeout=1, retry_backoff=3600)
@task
async def apart_async():
    await asyncio.sleep(90)


@task_options(isolated=True)
@task(takes_context=True)
def apart_with_subprocess(context, path, gate):
    """Start a process, wait at the gate, and yield there once if the worker drains."""
    with ledger.execution(context):
        Path(path).write_text(str(subprocess.Popen(["sleep", "90"]).pid))
        context.checkpoint("begun")
        tasks.pass_gate(gate)
        return {"tenant": context.tenant_id, "next": tasks.quick.enqueue().id}


@task_options(isolated=True)
@task(takes_context=True)
def apart_in_batch(context, role="first"):
    """Start a batch, add a member to it, or count its completed members."""
    new = partial(runs.NewRun, task=apart_in_batch, tenant_id=context.tenant_id)
    with ledger.execution(context):
        if role == "first":
            runs.enqueue_batch([new(args=["adds"])], then=[new(args=["counts"])])
        elif role == "adds":
            runs.enqueue_many([new(args=["added"])], batch_id=context.batch_id)
        elif role == "counts":
            return len(list(runs.batch_runs(context.batch_id, state="completed")))
        return None


@task_options(isolated=True)
@task(takes_context=True)
def apart_until_drain(context):
    with ledger.execution(context):
        while not context.should_yield():
            time.sleep(0.01)
        context.yield_(state="gave way")


@task_options(isolated=True)
@task(takes_context=True)
def apart_query_after_gate(context, gate):
    with connection.cursor() as cursor, ledger.execution(context):
        tasks.pass_gate(gate)
        cursor.execute("SELECT 1")


@task_options(timeout=2, retry_on=ConnectionError)
@task(takes_context=True)
def short_beside_the_gil(context):
    """Wait until a neighbour has taken the GIL for longer than the time limit."""
    with ledger.execution(context):
        if not ledger.is_isolated():
            _NEIGHBOUR_WAITS.set()
            _GIL_WAS_HELD.wait()
            raise TimeoutError("as a network call would")


@task(takes_context=True)
def hold_the_gil_beside_it(context):
    with ledger.execution(context):
        _NEIGHBOUR_WAITS.wait()
        ctypes.PyDLL(None).sleep(3)
        _GIL_WAS_HELD.set()


@task_options(timeout=2, retry_on=ConnectionError)
@task(takes_context=True)
def short(context):
    """A run that any timeout would fail for good."""
    with ledger.execution(context):
        with _SHARED_LOCK:
            pass
        time.sleep(0.2)


@task(takes_context=True)
def long(context, seconds):
    with ledger.execution(context):
        time.sleep(seconds)
        with _SHARED_LOCK:
            pass


@task(takes_context=True)
def tick(context):
    with ledger.execution(context):
        return context.tick.isoformat()


def quiet_tenants():
    return QUIET


@task_options(isolated=True)
@task(takes_context=True)
def apart_reporting(context):
    with ledger.execution(context):
        for done in range(9000):
            context.progress(done)
            time.sleep(0.01)  # the work between two reports


@task_options(isolated=True, retry_backoff=3600)
@task
def fill_the_backlog():
    """Enqueue in one transaction up to the quota, and then once more."""
    enqueue = partial(runs.enqueue, apart_unlimited, args=["sleep"], tenant_id="acme", run_after="1d")
    with transaction.atomic(), suppress(BacklogFull):
        for _ in range(10):
            enqueue()
    enqueue()
