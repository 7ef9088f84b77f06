"""Tasks that need much memory for a moment, in each way in which a worker runs tasks."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor

from tenantfair import task
from tests.long.processes import ledger
from tests.long.processes.celery_tasks import app
from tests.long.processes.tasks import pass_gate

NEED = 60 << 20
_kept = []


def _fill(size):
    blocks = [b"x" * size for _ in range(NEED // size)]
    ledger.append({"event": "filled", "pid": os.getpid()})
    return blocks


def _rows():
    """Fill the thread's heap, and keep one block at its end, as a cache or a connection's buffer does."""
    blocks = _fill(2000)
    _kept.append(blocks[-1])
    return blocks


def _hold(blocks, gate, fails=False):
    pass_gate(gate)
    if fails:
        raise ValueError(f"one of {len(blocks)} rows is wrong")


def _use(gate, fails=False):
    _hold(_rows(), gate, fails)


@task
def small():
    pass


@task
def rows(gate, fails=False):
    _use(gate, fails)


@task
def rows_of_240_megabytes():
    return len([_rows() for _ in range(4)])


@task
def chunks(gate):
    """Leave nothing at the end of the heap, so that only the threshold decides what the heap keeps."""
    bytes(31 << 20)  # from now on, glibc would let each heap keep twice that
    _hold(_fill(64 << 10), gate)


@task
async def coroutine(gate, fails=False):
    blocks = _rows()
    await asyncio.to_thread(pass_gate, gate)
    _hold(blocks, gate, fails)


@task
async def to_thread(gate):
    await asyncio.to_thread(_use, gate)


@task
def own_thread(gate):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(_use, gate).result()


@task
def left_thread(gate):
    threading.Thread(target=_use, args=[gate]).start()


@app.task
def celery_rows(gate, fails=False):
    _use(gate, fails)
