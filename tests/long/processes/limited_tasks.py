"""Tasks that run too long. Each ends by itself after `_HANG_SECONDS`, so a failed test leaves nothing."""

import ctypes
import hashlib
import multiprocessing
import os
import re
import subprocess
import time
from pathlib import Path

from django.db import connection, transaction

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.processes import ledger

_HANG_SECONDS = 90


def _loop():
    end = time.monotonic() + _HANG_SECONDS
    while True:
        if time.monotonic() > end:
            return


def _backtrack():
    """Compute in a C call that holds the GIL, for about as long as the other tasks hang."""
    began = time.process_time()
    re.match(r"(a+)+$", "a" * 20 + "b")
    doublings = int(_HANG_SECONDS / 2 / (time.process_time() - began)).bit_length() - 1
    re.match(r"(a+)+$", "a" * (20 + doublings) + "b")


def _sleep_with_the_gil():
    ctypes.PyDLL(None).sleep(_HANG_SECONDS)


def _fork_and_sleep_with_the_gil(*, leaves_group=False):
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[_HANG_SECONDS])
    child.start()
    if leaves_group:
        os.setpgid(child.pid, child.pid)
    Path(os.environ[ledger.VARIABLE]).with_name(f"fork-{child.pid}").touch()
    _sleep_with_the_gil()


HANGS = {
    "loop": _loop,
    "sleep": lambda: time.sleep(_HANG_SECONDS),
    "c_call": lambda: hashlib.pbkdf2_hmac("sha256", b"a", b"b", 100_000_000),
    "gil_asleep": _sleep_with_the_gil,
    "gil_busy": _backtrack,
    "gil_forked": _fork_and_sleep_with_the_gil,
    "gil_forked_apart": lambda: _fork_and_sleep_with_the_gil(leaves_group=True),
}


@task_options(timeout=1, retry_backoff=3600)
@task(takes_context=True)
def limited(context, how):
    with ledger.execution(context):
        HANGS[how]()


@task
def count():
    connection.cursor().execute("UPDATE shared SET count = count + 1")


@task_options(timeout=1, retry_backoff=3600)
@task(takes_context=True)
def count_and_hang(context):
    with transaction.atomic():
        count.call()
        with ledger.execution(context):
            HANGS["sleep"]()


@task(takes_context=True)
def unlimited(context, how):
    with ledger.execution(context):
        HANGS[how]()


@task(takes_context=True)
def with_subprocess(context, path, how=None):
    with ledger.execution(context), subprocess.Popen(["sleep", str(_HANG_SECONDS)]) as child:
        with open(path, "w") as file:
            print(child.pid, file=file)
        HANGS.get(how, child.wait)()


_KEPT = []


@task
def grow(megabytes):
    _KEPT.append(b"x" * (megabytes << 20))
    return os.getpid()
