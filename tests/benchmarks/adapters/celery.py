"""Celery with its defaults: the prefork pool, early acknowledgement and no stored results."""

import os
import time

from celery import Celery

from tests.benchmarks.adapters import concurrency_flags, hold, record

app = Celery(broker=os.environ["BENCH_BROKER"])


@app.task(name="noop")
def noop(enqueued_at):
    record(enqueued_at)


@app.task(name="holding")
def holding(gate):
    hold(gate)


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


def work(slots):
    app.worker_main(["worker", *concurrency_flags(slots), "--without-mingle", "--without-gossip"])
