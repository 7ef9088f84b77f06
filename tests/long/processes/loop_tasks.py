"""Coroutines for workers with a shared event loop."""

import asyncio
import gc
import os
import threading
import time
from pathlib import Path

from tenantfair.backend import task_options
from tenantfair.compat import task


def _place():
    return {"thread": threading.current_thread().name, "pid": os.getpid()}


@task
async def where():
    return _place()


@task
async def leave_cycles(count):
    """Make `count` objects that only the garbage collector can free, and return how many it has freed."""

    def collected():
        return sum(generation["collected"] for generation in gc.get_stats())

    gc.collect()
    before = collected()
    for _ in range(count):
        cycle = []
        cycle.append(cycle)
    return collected() - before


@task_options(isolated=True)
@task
async def apart():
    return _place()


@task
async def wait_for_second_start(path):
    if not Path(path).exists():
        Path(path).touch()
        await asyncio.sleep(120)
    return _place()


@task_options(timeout=1)
@task
async def block():
    time.sleep(120)
