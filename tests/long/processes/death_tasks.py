"""Tasks that end, outlast or pause their worker."""

import ctypes
import os
import sys
import time
from types import ModuleType

from tenantfair.compat import task
from tests.long.processes import ledger
from tests.long.processes.limited_tasks import HANGS


@task
def leave(code):
    os._exit(code)


@task(takes_context=True)
def linger(context):
    try:
        with ledger.execution(context):
            HANGS["loop"]()
    finally:
        HANGS["loop"]()


@task
def pause_in_debugger():
    sys.modules["pydevd"] = ModuleType("pydevd")
    time.sleep(2)  # a debugger is attached a while before its first breakpoint
    ctypes.PyDLL(None).sleep(4)  # which suspends all threads


@task
def stop_at_breakpoint():
    breakpoint()
