"""Tasks that worker processes run in tests: they tell the ledger, and wait at gates, which are FIFOs."""

from __future__ import annotations

import atexit
import ctypes
import multiprocessing
import os
import signal
import threading
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import cache
from pathlib import Path
from typing import Any

from django.db import connection, connections

from tenantfair.compat import task
from tests.long.processes import ledger


def pass_gate(gate: str) -> None:
    """Return once the test has opened the gate: it then has a writer, and a byte for each who comes."""
    with Path(gate).open("rb", buffering=0) as opened:
        assert opened.read(1)


@task(takes_context=True)
def quick(context: Any) -> int:
    with ledger.execution(context):
        return ledger.worker_pid()


@task(takes_context=True)
def hold(context: Any, gate: str) -> int:
    with ledger.execution(context):
        pass_gate(gate)
    return ledger.worker_pid()


@task(takes_context=True)
def compute(context: Any, seconds: float) -> int:
    """Compute in Python, which passes the interpreter's lock around."""
    with ledger.execution(context):
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            sum(range(1000))
    return ledger.worker_pid()


@task(takes_context=True)
def keep_interpreter(context: Any, seconds: float) -> int:
    """Compute in one C call that never lets another thread of the process run."""
    began = time.monotonic()
    sum(range(5_000_000))
    items = int(5_000_000 * seconds / (time.monotonic() - began))
    with ledger.execution(context):
        sum(range(items))
    return ledger.worker_pid()


@task(takes_context=True)
def give_way(context: Any, gate: str) -> int:
    """Yield at the first gate when the worker drains; run to the end in the next attempt."""
    with ledger.execution(context):
        if context.state is None:
            pass_gate(gate)
            if context.should_yield():
                context.yield_(state="gave way")
    return ledger.worker_pid()


@task(takes_context=True)
def die(context: Any) -> None:
    with ledger.execution(context):
        os.kill(os.getpid(), signal.SIGKILL)


@cache
def _pool() -> ProcessPoolExecutor:
    return ProcessPoolExecutor(1)


@task
def use_pool() -> int:
    """Return the id of a process that stays when the task has ended."""
    return _pool().submit(os.getpid).result()


@task(takes_context=True)
def write(context: Any, gate: str) -> None:
    """Connect, wait at the gate, then write."""
    with connection.cursor() as cursor, ledger.execution(context):
        pass_gate(gate)
        cursor.execute("UPDATE tenantfair_run SET queue_name = queue_name WHERE false")


@task(takes_context=True)
def query(context: Any) -> None:
    with ledger.execution(context), connection.cursor() as cursor:
        cursor.execute("SELECT pg_sleep(0.02)")


@task(takes_context=True)
def hold_by_process(context: Any, pid: int, its_gate: str, other_gate: str) -> int:
    """Wait at one gate in the process `pid`, and at another elsewhere."""
    with ledger.execution(context):
        pass_gate(its_gate if ledger.worker_pid() == pid else other_gate)
    return ledger.worker_pid()


# Longer than any test waits, and still an end for what a failed test leaves.
_LEFT_SECONDS = 120


@task
def leave_behind(kind: str) -> int | None:
    """Leave something that an ordinary exit waits for; return its process id, if it has one."""
    if kind == "thread":
        threading.Thread(target=time.sleep, args=[_LEFT_SECONDS], daemon=False).start()
    elif kind == "exit hook":
        atexit.register(time.sleep, _LEFT_SECONDS)
    elif kind == "thread pool":
        ThreadPoolExecutor(1).submit(time.sleep, _LEFT_SECONDS)
    else:
        child = multiprocessing.get_context("fork").Process(
            target=time.sleep, args=[_LEFT_SECONDS], daemon=False
        )
        child.start()
        return child.pid
    return None


@task
def leave_exit_hook(path: str) -> None:
    atexit.register(Path(path).touch)


@task(takes_context=True)
def freeze_when_draining(context: Any) -> None:
    with ledger.execution(context):
        while not context.should_yield():
            time.sleep(0.01)
        # A C call that keeps the GIL.
        ctypes.PyDLL(None).sleep(_LEFT_SECONDS)


@task(takes_context=True)
def query_after_gate(context: Any, gate: str, using: str) -> None:
    """Connect, wait at the gate, and then use the connection."""
    with connections[using].cursor() as cursor, ledger.execution(context):
        pass_gate(gate)
        cursor.execute("SELECT 1")


@task(takes_context=True)
def nap(context: Any, seconds: float) -> None:
    with ledger.execution(context):
        time.sleep(seconds)
