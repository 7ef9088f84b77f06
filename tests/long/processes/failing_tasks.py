"""Tasks that end badly while they hold an object or a process, and one that tells what is left."""

import asyncio
import gc
import subprocess
import weakref

from celery import Celery

from tenantfair import runs, task
from tests.long.processes.stage import is_running

app = Celery("failing", broker="tenantfair://", backend="tenantfair://", set_as_current=False)
WAYS = ("raises", "wraps", "keeps", "groups", "attaches", "returns", "postpones", "times out")
_uploads = weakref.WeakValueDictionary()
_processes = {}


class Upload:
    pass


def hold(name):
    gc.disable()
    upload = _uploads[name] = Upload()
    return upload


def parse(upload):
    raise ValueError


def end(kind, way, postpone):
    upload = hold(f"{kind} {way}")
    if way == "returns":
        return upload
    if way == "times out":
        process = subprocess.Popen(["sleep", "90"])
        _processes[f"{kind}'s process"] = process.pid
        process.wait(0)
    try:
        parse(upload)
    except ValueError as error:
        if way == "raises":
            raise
        if way == "wraps":
            raise LookupError from None
        if way == "postpones":
            postpone()
        kept = error
    if way == "attaches":
        kept.document = upload
    raise ExceptionGroup("", [kept]) if way == "groups" else kept


@task(takes_context=True, retry_backoff=3600)
def function(context, way):
    return end("function", way, lambda: context.snooze(delay=3600))


@task(takes_context=True, retry_on=ConnectionError)
async def coroutine(context, way):
    _upload = hold(f"coroutine that {way}")
    await asyncio.sleep(0)
    return end("coroutine", way, lambda: context.snooze(delay=3600))


@app.task(bind=True, autoretry_for=[subprocess.TimeoutExpired], default_retry_delay=3600)
def in_celery(self, way):
    return end("celery", way, self.retry)


@task
def send():
    for way in WAYS:
        runs.enqueue(function, args=[way])
        runs.enqueue(coroutine, args=[way])
        in_celery.delay(way)
    runs.enqueue(left)


@task
def left():
    return [len(_processes), *_uploads, *(name for name, pid in _processes.items() if is_running(pid))]
