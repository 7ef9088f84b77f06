"""Coroutines for workers with a shared event loop."""

import asyncio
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
