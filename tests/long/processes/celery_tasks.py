"""A Celery app whose tasks exceed their limits or crash. Each hang ends by itself."""

import ctypes
import json
import os
import resource
import signal
import time

from celery import Celery, Task, signals
from celery.exceptions import SoftTimeLimitExceeded
from django.db import connection

from tests.long.processes import ledger

app = Celery("limits", broker="tenantfair://", backend="tenantfair://", set_as_current=False)
app.conf.task_soft_time_limit = float(os.environ.get("PROCESS_SOFT_LIMIT", "0")) or None
app.conf.update(json.loads(os.environ.get("PROCESS_CELERY", "{}")))

_HANG_SECONDS = 90


def note(event, **facts):
    ledger.append({"event": event, "is_child": ledger.is_isolated(), "pid": os.getpid(), **facts})


for name in (
    "celeryd_init",
    "worker_init",
    "worker_process_init",
    "worker_ready",
    "worker_shutting_down",
    "worker_process_shutdown",
    "worker_shutdown",
):
    getattr(signals, name).connect(lambda signal, **_: note("signal", name=signal.name), weak=False)


class Noting(Task):
    def on_failure(self, exc, task_id, args, kwargs, einfo):
        note("failure", error=type(exc).__name__)

    def on_retry(self, exc, task_id, args, kwargs, einfo):
        note("retry", error=type(exc).__name__)


def _loop():
    end = time.monotonic() + _HANG_SECONDS
    while time.monotonic() < end:
        time.sleep(0.01)


def _segfault():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)


@app.task(name="hang", base=Noting)
def hang(how):
    ways = {
        "sleep": lambda: time.sleep(_HANG_SECONDS),
        "loop": _loop,
        "query": lambda: connection.cursor().execute("SELECT pg_sleep(%s)", [_HANG_SECONDS]),
        "segfault": _segfault,
    }
    try:
        ways[how]()
    except SoftTimeLimitExceeded:
        note("soft", how=how)


@app.task(name="crash_once", bind=True, base=Noting, retry_on_worker_lost=True, default_retry_delay=0)
def crash_once(self):
    if not self.request.retries:
        _segfault()


@app.task(name="quiet")
def quiet():
    note("quiet")


@app.task(name="member", bind=True, acks_late=True, reject_on_worker_lost=True)
def member(self, number, kills_worker=False):
    if kills_worker and not self.request.delivery_info["redelivered"]:
        os.kill(os.getpid(), signal.SIGKILL)
    return number


@app.task(name="body")
def body(numbers):
    note("body", total=sum(numbers))


@app.task(name="errback")
def errback(request, error, traceback):
    note("errback", error=repr(error))


@app.task(name="slow_query", base=Noting)
def slow_query():
    note("start")
    connection.cursor().execute("SELECT pg_sleep(%s)", [_HANG_SECONDS])


@app.task(name="wait")
def wait(gate):
    note("start")
    with open(gate, "rb", buffering=0) as fifo:
        fifo.read(1)


@app.task(name="await_subtask", base=Noting)
def await_subtask():
    quiet.delay().get(disable_sync_subtasks=False)


def _work(task, seconds, gate):
    note("begin", task=task.request.id)
    if gate:
        note("held")
        with open(gate, "rb", buffering=0) as fifo:
            fifo.read(1)
    connection.cursor().execute("SELECT pg_sleep(%s)", [seconds])
    time.sleep(seconds)


@app.task(name="charge", bind=True)
def charge(self, seconds, gate=None):
    _work(self, seconds, gate)


@app.task(name="repeatable", bind=True, acks_late=True, reject_on_worker_lost=True)
def repeatable(self, seconds, gate=None):
    _work(self, seconds, gate)


@app.task(name="note_failure")
def note_failure(request, error, traceback):
    note("errback", task=request.id, error=type(error).__name__)
