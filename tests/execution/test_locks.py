"""A thread that waits for a lock is told from one that waits for anything else."""

import sys
import threading

import pytest

from tenantfair.execution.locks import waits_for_lock
from tests.support.worker_parts import until


def enter(lock):
    with lock:
        pass


def acquire(lock):
    lock.acquire()


def taken(lock):
    lock.acquire()
    return lock


@pytest.mark.parametrize(
    ("make", "wait", "release", "innermost", "is_lock"),
    [
        (lambda: taken(threading.Lock()), enter, "release", "enter", True),
        (lambda: taken(threading.Lock()), acquire, "release", "acquire", True),
        (lambda: taken(threading.Semaphore()), enter, "release", "wait", True),
        (threading.Event, threading.Event.wait, "set", "wait", False),
    ],
)
def test_only_a_wait_for_a_lock_or_a_semaphore_counts(make, wait, release, innermost, is_lock):
    awaited = make()
    thread = threading.Thread(target=wait, args=[awaited], daemon=True)
    thread.start()
    try:
        until(lambda: sys._current_frames()[thread.ident].f_code.co_name == innermost, "the thread waits")
        until(lambda: waits_for_lock(thread.ident) == is_lock, "the wait is recognised")
    finally:
        getattr(awaited, release)()
        thread.join()


def test_a_thread_that_has_ended_waits_for_nothing():
    assert not waits_for_lock(None)
