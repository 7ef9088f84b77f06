"""Celery with its defaults: the prefork pool, early acknowledgement and no stored results."""

import os
import time

from celery import Celery

from tests.benchmarks.adapters import REMEDY, concurrency_flags, hold, record

app = Celery(broker=os.environ["BENCH_BROKER"])


@app.task(name="noop")
def noop(enqueued_at):
    record(enqueued_at)


@app.task(name="holding")
def holding(gate):
    hold(gate)


@app.task(name="sleeping")
def sleeping(seconds):
    time.sleep(seconds)  # stands for a long task, without using the CPU
    record(0)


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


def enqueue_flood(tenant, lengths):
    for seconds in lengths:
        sleeping.apply_async([seconds], queue=REMEDY and "long")


def enqueue_quiet(tenant):
    noop.apply_async([time.time()], queue=REMEDY and "short")


def work(slots, queue=None):
    routing = [f"--queues={queue}", f"--hostname={queue}", "--prefetch-multiplier=1"] if queue else []
    app.worker_main(["worker", *concurrency_flags(slots), *routing, "--without-mingle", "--without-gossip"])
