"""Celery with its defaults: the prefork pool, early acknowledgement and no stored results."""

import os
import time
import zlib

from celery import Celery

from tests.benchmarks.adapters import REMEDY, concurrency_flags, hold, record, sleep

app = Celery(broker=os.environ["BENCH_BROKER"])
# Otherwise a worker holds one more task for each process, and those start before any other queue's.
app.conf.task_acks_late = REMEDY == "hash"


@app.task(name="noop")
def noop(enqueued_at):
    record(enqueued_at)


@app.task(name="holding")
def holding(gate):
    hold(gate)


@app.task(name="sleeping")
def sleeping(seconds, enqueued_at=0):
    sleep(seconds, enqueued_at)


def install():
    """Redis needs no schema."""


def enqueue_backlog(runs):
    for _ in range(runs):
        noop.delay(0)


def enqueue_holders(number, gate):
    for _ in range(number):
        holding.delay(gate)


def enqueue_one():
    noop.delay(time.time())


def _queue(tenant, kind):
    if REMEDY == "hash":
        queues = os.environ["BENCH_QUEUES"].split(",")
        return queues[zlib.crc32(tenant.encode()) % len(queues)]
    return REMEDY and kind


def enqueue_flood(tenant, lengths):
    for seconds in lengths:
        sleeping.apply_async([seconds], queue=_queue(tenant, "long"))


def enqueue_quiet(tenant):
    noop.apply_async([time.time()], queue=_queue(tenant, "short"))


def enqueue_same(tenant):
    sleeping.apply_async([1, time.time()], queue=_queue(tenant, "long"))


def work(slots, queue=None):
    routing = [f"--queues={queue}", f"--hostname={queue}", "--prefetch-multiplier=1"] if queue else []
    app.worker_main(["worker", *concurrency_flags(slots), *routing, "--without-mingle", "--without-gossip"])
