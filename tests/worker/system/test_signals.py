"""Signals stop the worker, and nothing but the worker's own process takes them as it does."""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
import warnings
from collections.abc import Iterator
from contextlib import closing
from multiprocessing.connection import Connection
from unittest.mock import Mock

import pytest

from tenantfair.worker.system import signals
from tenantfair.worker.system.signals import StopRequests
from tests.support.db.threads import LONGEST_WAIT_SECONDS

forking = multiprocessing.get_context("fork")


@pytest.fixture
def requests() -> Iterator[StopRequests]:
    stop_requests = StopRequests()
    with stop_requests:
        yield stop_requests
    stop_requests.close()


def say_ready_and_wait(ready: Connection) -> None:
    try:
        ready.send("ready")
        ready.poll(4 * LONGEST_WAIT_SECONDS)
    except KeyboardInterrupt:
        os._exit(7)


def exit_code_after(number: signal.Signals) -> int | None:
    """Fork from a thread, as a task does, and send the child, which waits for ever, a signal."""
    here, there = forking.Pipe()
    child = forking.Process(target=say_ready_and_wait, args=[there])

    def fork() -> None:
        with warnings.catch_warnings(action="ignore"):  # that the process has threads is the point
            child.start()

    thread = threading.Thread(target=fork)
    thread.start()
    thread.join()
    try:
        assert here.poll(LONGEST_WAIT_SECONDS)
        assert here.recv() == "ready"
        assert child.pid is not None
        deadline = time.monotonic() + LONGEST_WAIT_SECONDS
        while child.exitcode is None and time.monotonic() < deadline:
            # Again: the child of another thread than the main one may look at a signal only in a system call.
            os.kill(child.pid, number)
            child.join(0.1)
        return child.exitcode
    finally:
        child.kill()
        child.join()
        here.close()
        there.close()


@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGTERM, -signal.SIGTERM), (signal.SIGINT, 7)], ids=["SIGTERM", "SIGINT"]
)
def test_a_child_that_a_task_forks_is_ended_by_signals_and_tells_the_worker_nothing(
    requests: StopRequests, number: signal.Signals, code: int
) -> None:
    assert exit_code_after(number) == code
    assert requests.count == 0
    # Nor was the worker woken: the pipe that its signals write into is its own.
    with pytest.raises(BlockingIOError):
        os.read(requests.reader, 1)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Mock:
    monkeypatch.setattr(signals, "monotonic", clock := Mock(return_value=0))
    return clock


@pytest.fixture
def host_handler() -> Iterator[Mock]:
    handler = Mock()
    before = {number: signal.signal(number, handler) for number in (signal.SIGTERM, signal.SIGINT)}
    yield handler
    for number, previous in before.items():
        signal.signal(number, previous)


@pytest.mark.parametrize(
    ("number", "moments", "count"),
    [
        (signal.SIGTERM, [0, 0, 1.9], 1),
        (signal.SIGTERM, [0, 1.9, 2], 2),
        (signal.SIGINT, [0, 0.4], 1),
        (signal.SIGINT, [0, 0.5, 0.6], 2),
    ],
)
def test_signals_count_unless_they_repeat_a_stop_and_the_handlers_are_put_back(
    clock: Mock, host_handler: Mock, number: int, moments: list[float], count: int
) -> None:
    with closing(StopRequests()) as requests, requests:
        for moment in moments:
            clock.return_value = moment
            signal.raise_signal(number)
        clock.return_value = 60

    assert requests.count == count
    assert signal.getsignal(number) is host_handler


def test_after_the_drain_only_a_new_stop_reaches_the_host(clock: Mock, host_handler: Mock) -> None:
    with closing(StopRequests()) as requests, requests:
        signal.raise_signal(signal.SIGTERM)

    signal.raise_signal(signal.SIGTERM)
    assert host_handler.call_count == 0

    clock.return_value = 2
    signal.raise_signal(signal.SIGTERM)
    assert host_handler.call_count == 1
    assert signal.getsignal(signal.SIGTERM) is host_handler


SIGNALLED_WHILE_IT_EXITS = """
import atexit, functools, signal, sys, time
import django

django.setup()
from tenantfair.worker.system import exit, signals

stop = functools.partial(signal.raise_signal, signal.SIGTERM)
signals.monotonic = lambda: 0
with signals.StopRequests():
    stop()
signals.monotonic = lambda: int(sys.argv[1])
exit.limit_exit(0, time.monotonic() + 60)
atexit.register(print, "flushed")
atexit.register(stop)
sys.during_finalization = type("Stopper", (), {"__del__": staticmethod(stop)})()
"""


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "said"), [("1", b"flushed\n"), ("3", b"")])
def test_only_a_new_stop_cuts_off_the_exit_hooks(seconds: str, said: bytes) -> None:
    command = [sys.executable, "-c", SIGNALLED_WHILE_IT_EXITS, seconds]

    assert subprocess.check_output(command, timeout=60) == said


def test_a_fork_where_no_worker_runs_leaves_the_hosts_handlers_alone() -> None:
    before = signal.signal(signal.SIGTERM, lambda number, frame: os._exit(9))
    try:
        assert exit_code_after(signal.SIGTERM) == 9
    finally:
        signal.signal(signal.SIGTERM, before)
