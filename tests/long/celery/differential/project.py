"""Tasks, hooks and receivers that write down what they see."""

import asyncio
import contextvars
import json
import logging
import os
import signal as os_signal
import sqlite3
import threading
from pathlib import Path

from celery import Celery, Task, bootsteps, current_task, signals
from celery.contrib.abortable import AbortableTask
from celery.exceptions import Ignore
from celery.utils.log import get_task_logger

app = Celery("differential", task_cls=f"{__name__}:Noting")
app.config_from_object("django.conf:settings", namespace="CELERY")
set_up = []
clients = {}


def note(*facts):
    """Append an event under the id of the current task."""
    write(current_task.request.id, *facts)


def write(name, *facts):
    with Path(os.environ["EVENTS"]).open("a") as file:
        file.write(json.dumps([name, *facts], default=repr) + "\n")


class Noting(Task):
    def before_start(self, task_id, args, kwargs):
        note("before_start", args, kwargs)

    def on_success(self, value, *_):
        note("on_success", value)

    def on_retry(self, error, *_):
        note("on_retry", error)

    def on_failure(self, error, *_):
        note("on_failure", type(error))

    def after_return(self, state, *_):
        note("after_return", state)


class Records(logging.Handler):
    def emit(self, record):
        if current_task:
            note("log", record.name, record.levelname, record.getMessage())


class Constructed(bootsteps.Step):
    def __init__(self, parent, **options):
        set_up.append("bootstep")


app.steps["worker"].add(Constructed)


@signals.task_prerun.connect
@signals.task_success.connect
@signals.task_retry.connect
@signals.task_failure.connect
@signals.task_postrun.connect
def note_signal(signal, state=None, **_):
    note(signal.name, state)


@signals.celeryd_init.connect
@signals.worker_init.connect
@signals.after_setup_logger.connect
@signals.after_setup_task_logger.connect
@signals.celeryd_after_setup.connect
@signals.worker_process_init.connect
def note_set_up(signal, **_):
    set_up.append(signal.name)


@signals.worker_process_init.connect
def record_logs(**_):
    for name in ("celery.task", "celery.redirected"):
        logging.getLogger(name).addHandler(Records())


@signals.worker_process_init.connect
def open_client(**_):
    clients["of one thread"] = sqlite3.connect(":memory:")
    asyncio.set_event_loop(asyncio.new_event_loop())


@signals.worker_init.connect
def note_pool(sender, **_):
    clients["pool"] = str(sender.pool_cls)
    write("worker_init", os.getpid())


@signals.worker_process_init.connect
@signals.worker_ready.connect
@signals.task_received.connect
@signals.task_prerun.connect
@signals.task_success.connect
@signals.task_failure.connect
@signals.task_retry.connect
@signals.task_postrun.connect
@signals.task_revoked.connect
@signals.worker_shutting_down.connect
@signals.worker_process_shutdown.connect
@signals.worker_shutdown.connect
def note_process(signal, **_):
    write(signal.name, os.getpid())


@signals.task_received.connect
def note_received(request, **_):
    write(request.id, "task_received", request.name)


@signals.worker_ready.connect
def name_queues(sender, **_):
    get_task_logger(__name__).warning("serving %s", [queue.name for queue in sender.task_consumer.queues])


@app.task
def add(x, y):
    return x + y


@app.task
def echo(value):
    return value


@app.task(throws=(KeyError,))
def fail(*_, expected=False):
    raise KeyError("expected") if expected else ValueError("wrong")


@app.task(bind=True, max_retries=2)
def retry(self, times):
    if self.request.retries < times:
        raise self.retry(countdown=0)
    return self.request.retries


@app.task(autoretry_for=(OSError,), max_retries=1, default_retry_delay=0)
def autoretry():
    raise OSError("down")


@app.task(bind=True)
def request(self, *names):
    return [getattr(self.request, name) for name in names]


@app.task(bind=True)
def progress(self):
    self.update_state(state="PROGRESS", meta={"done": 1})
    result = self.AsyncResult(self.request.id)
    return result.state, result.info


@app.task(bind=True)
def replace(self, other):
    return self.replace(app.signature(other))


@app.task
def errback(request, error, traceback):
    note("errback", request.id, error)


@app.task
def talk():
    get_task_logger(__name__).info("too quiet")
    get_task_logger(__name__).error("logged")
    print("printed")


@app.task(soft_time_limit=0.5)
def hang():
    threading.Event().wait()


@app.task(bind=True, base=AbortableTask)
def abort(self):
    before = self.is_aborted()
    self.AsyncResult(self.request.id).abort()
    return before, self.is_aborted()


@app.task(bind=True, track_started=True)
def started(self):
    result = self.AsyncResult(self.request.id)
    return result.state, sorted(result.info)


@app.task(bind=True)
def ignore(self):
    self.update_state(state="SUCCESS", meta="by hand")
    raise Ignore


@app.task
def unserializable():
    return {1}


@app.task
def nest(how):
    return add(1, 2) if how == "call" else add.delay(1, 2).get(timeout=10)


@app.task
def seen_set_up():
    return set_up


@app.task
def is_main_thread():
    return threading.current_thread() is threading.main_thread()


@app.task
def handle_signal():
    os_signal.signal(os_signal.SIGALRM, os_signal.getsignal(os_signal.SIGALRM))


@app.task
def use_loop():
    return asyncio.get_event_loop().run_until_complete(asyncio.to_thread(int))


@app.task
def use_client():
    return clients["of one thread"].execute("SELECT 1").fetchone()


@app.task
def pool():
    return clients["pool"]


@app.task(bind=True, base=AbortableTask, track_started=True)
def abort_after_progress(self):
    seen, task_id = [], self.request.id
    for _ in range(2):
        # Outside the task's context, as in a web process.
        contextvars.Context().run(lambda: self.AsyncResult(task_id).abort())
        seen.append(self.is_aborted())
        self.update_state(state="PROGRESS")
        seen.append(self.is_aborted())
    return seen
