"""The processes that an attempt starts end with it, unless other runs could be using them."""

from __future__ import annotations

import gc
import multiprocessing
import os
import signal
import subprocess
import threading
import time
import traceback
import uuid
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import cache
from unittest.mock import Mock

import pytest

from tenantfair.execution.leftovers import processes
from tenantfair.runs import Retry
from tenantfair.utils import process_table
from tests.execution.leftovers.rig import wait
from tests.execution.steps import async_step, step
from tests.support.worker_parts import until

pytestmark = [
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning"),
]

FORK = multiprocessing.get_context("fork")
KEPT = {}


class Sleeper:
    """A command that writes its process id to a file, and then sleeps for longer than any test waits."""

    def __init__(self, path) -> None:
        self._path = path
        self._pid = None
        self.line = f"sh -c 'echo $$ > {path}; exec sleep 90'"
        self.argv = ["sh", "-c", f"exec {self.line}"]

    def become(self) -> None:
        os.execvp("sh", self.argv)

    def until_started(self) -> None:
        self._pid = int(until(lambda: self._path.exists() and self._path.read_text(), "the process starts"))

    @property
    def is_running(self) -> bool:
        assert self._pid is not None
        return process_table.read(self._pid) is not None

    def end(self) -> None:
        if self._pid is not None and self.is_running:
            os.kill(self._pid, signal.SIGKILL)


@pytest.fixture(autouse=True)
def _collect_forgotten_processes():
    """Let their objects warn here, where that is ignored. The warning would fail a later test."""
    yield
    gc.collect()


@pytest.fixture
def make_sleeper(tmp_path):
    made = []

    def make():
        made.append(Sleeper(tmp_path / uuid.uuid4().hex))
        return made[-1]

    yield make
    KEPT.clear()
    for each in made:
        each.end()


@pytest.fixture
def sleeper(make_sleeper):
    return make_sleeper()


def in_thread(function):
    thread = threading.Thread(target=function)
    thread.start()
    thread.join()


def in_pool(pool, function, *args):
    with pool:
        return pool.submit(function, *args).result()


BLOCKING = {
    "run": lambda sleeper: subprocess.run(sleeper.argv, check=False),
    "shell": lambda sleeper: subprocess.getoutput(f"{sleeper.line}; sleep 90"),
    "orphan that holds the pipe": lambda sleeper: subprocess.getoutput(f"{sleeper.line} &"),
    "empty environment": lambda sleeper: subprocess.getoutput(f"env -i /bin/{sleeper.line}; true"),
    "new session": lambda sleeper: subprocess.run(sleeper.argv, start_new_session=True, check=False),
    "thread pool": lambda sleeper: in_pool(ThreadPoolExecutor(), subprocess.call, sleeper.argv),
}
# Other runs could be using these.
SHAREABLE = {
    "popen": lambda sleeper: subprocess.Popen(sleeper.argv),
    "thread": lambda sleeper: threading.Thread(target=subprocess.call, args=[sleeper.argv]).start(),
    "multiprocessing": lambda sleeper: FORK.Process(target=sleeper.become).start(),
}
FORGETTING = {
    "background": lambda sleeper: subprocess.call(f"{sleeper.line} &", shell=True),
    "thread": lambda sleeper: in_thread(lambda: subprocess.call(f"{sleeper.line} &", shell=True)),
}


@pytest.mark.parametrize("how", BLOCKING)
def test_a_stop_kills_the_process_and_frees_the_task_that_waits_for_it(attempts, sleeper, how):
    held = attempts.start(lambda: BLOCKING[how](sleeper))
    sleeper.until_started()

    attempts.stop(held)

    assert not sleeper.is_running


@pytest.mark.slow
@pytest.mark.parametrize("how", FORGETTING)
def test_a_forgotten_process_has_ended_before_the_outcome_is_given(attempts, sleeper, how):
    attempts.run(lambda: [FORGETTING[how](sleeper), sleeper.until_started()][1])

    assert not sleeper.is_running


@pytest.mark.parametrize("method", ["wait", "communicate"])
def test_a_stop_kills_the_process_whose_end_the_task_awaits(attempts, sleeper, method):
    end = getattr(subprocess.Popen, method)
    held = attempts.start(lambda: end(subprocess.Popen(sleeper.argv, stdout=subprocess.PIPE)))
    sleeper.until_started()
    stack = held.monitor.control.stack
    until(lambda: method in [each.name for each in traceback.extract_tb(stack())], "the task waits")

    attempts.stop(held)

    assert not sleeper.is_running


@pytest.mark.parametrize("how", SHAREABLE)
def test_a_stopped_attempt_lasts_as_long_as_a_process_that_may_be_shared(attempts, sleeper, how, monkeypatch):
    is_asked, any_left = threading.Event(), Mock(wraps=processes.any_left)
    monkeypatch.setattr(processes, "any_left", any_left)
    monkeypatch.setattr("tenantfair.execution.leftovers.attempts.CHECK_SECONDS", 0.01)
    held = attempts.start(lambda: [SHAREABLE[how](sleeper), wait(is_asked)][1])
    sleeper.until_started()

    held.monitor.control.ask()
    is_asked.set()

    until(lambda: any_left.call_count > 1, "the attempt waits")
    assert sleeper.is_running
    sleeper.end()
    attempts.outcome()


@pytest.mark.parametrize("is_detached", [False, True])
def test_an_exception_kills_what_a_command_has_left_but_no_detached_daemon(attempts, sleeper, is_detached):
    def fail():
        subprocess.call(f"{'setsid' * is_detached} {sleeper.line} &", shell=True)
        sleeper.until_started()
        raise ValueError

    attempts.start(fail)

    assert isinstance(attempts.outcome(), Retry)
    assert sleeper.is_running is is_detached


@pytest.mark.parametrize(
    "start",
    [
        lambda sleeper: subprocess.Popen(sleeper.argv, start_new_session=True),
        lambda sleeper: subprocess.call(f"setsid {sleeper.line} &", shell=True),
        lambda sleeper: threading.Thread(target=subprocess.call, args=[sleeper.argv], daemon=True).start(),
    ],
    ids=["new session", "daemon", "thread that goes on"],
)
def test_what_is_left_running_on_purpose_outlives_a_normal_end(attempts, sleeper, start):
    attempts.run(lambda: [start(sleeper), sleeper.until_started()][1])

    assert sleeper.is_running


@pytest.mark.slow
@pytest.mark.parametrize("end", ["returns", "raises", "is stopped"])
def test_a_helper_and_a_pool_in_globals_outlive_the_attempt_that_started_them(attempts, sleeper, end):
    has_started = threading.Event()
    KEPT["helper"] = cache(lambda: subprocess.Popen(sleeper.argv))
    KEPT["pool"] = ProcessPoolExecutor(1, FORK)

    def use():
        KEPT["helper"]()
        return KEPT["pool"].submit(os.getpid).result()

    def start():
        KEPT["pid"] = use()
        sleeper.until_started()
        has_started.set()
        while end == "is stopped":
            time.sleep(0.01)  # the task hangs, in steps between which it can be interrupted
        assert end == "returns"

    with KEPT["pool"]:
        held = attempts.start(start)
        wait(has_started)
        held.monitor.control.is_abandoned = end == "is stopped"  # as after the grace
        attempts.stop(held) if end == "is stopped" else attempts.outcome()

        assert attempts.run(use, tenant_id="globex") == KEPT["pid"]
    assert sleeper.is_running


def test_a_stop_spares_the_processes_of_the_host_and_of_another_attempt(attempts, make_sleeper):
    hosts, direct, pooled, own = (make_sleeper() for _ in range(4))
    has_thread = threading.Event()

    def guilty():
        pool.submit(int).result()  # the pool's thread is started by this attempt
        has_thread.set()
        subprocess.call(own.argv)

    def innocent():
        with subprocess.Popen(direct.argv):
            return pool.submit(subprocess.call, pooled.argv).result()

    with ThreadPoolExecutor(1) as pool:
        held = attempts.start(guilty)
        wait(has_thread)
        subprocess.Popen(hosts.argv)
        attempts.start(innocent, tenant_id="globex")
        for each in (hosts, direct, pooled, own):
            each.until_started()

        attempts.stop(held)

        assert [each.is_running for each in (hosts, direct, pooled, own)] == [True, True, True, False]
        pooled.end()
        direct.end()
        attempts.result()


def test_commands_give_a_task_what_they_give_any_program(attempts):
    def commands():
        return [
            subprocess.check_output("echo $A$HOME", shell=True, env={"A": "a"}, text=True),
            subprocess.getoutput("echo $PATH"),
        ]

    assert attempts.run(commands) == commands()


@pytest.mark.parametrize("through", [step, async_step], ids=["sync", "async"])
@pytest.mark.parametrize("method", ["wait", "communicate"])
@pytest.mark.parametrize("end", ["raises", "wraps", "fails otherwise"])
def test_only_a_process_whose_timeout_has_failed_the_attempt_is_killed(
    attempts, make_sleeper, method, end, through
):
    awaited, other = make_sleeper(), make_sleeper()

    def time_out():
        KEPT["other"] = subprocess.Popen(other.argv)
        process = subprocess.Popen(f"{awaited.line}; true", shell=True, start_new_session=method == "wait")
        awaited.until_started()
        other.until_started()
        try:
            getattr(process, method)(timeout=0)
        except subprocess.TimeoutExpired:
            if end == "raises":
                raise
            if end == "wraps":
                raise ValueError from None
        raise ValueError

    attempts.start(time_out, through=through)

    assert isinstance(attempts.outcome(), Retry)
    assert (awaited.is_running, other.is_running) == (end == "fails otherwise", True)


def test_the_detached_process_of_an_abandoned_attempt_ends_with_the_worker(make_sleeper, monkeypatch):
    monkeypatch.setattr(processes, "_abandoned", [])
    sleeper, owner = make_sleeper(), Mock(has_ended=False, control=Mock(is_abandoned=True))
    KEPT["handle"] = subprocess.Popen(sleeper.argv, start_new_session=True)
    with processes.starting(owner, KEPT["handle"]):
        sleeper.until_started()

    processes.end(owner, is_normal=False)
    assert sleeper.is_running
    processes.kill_all()

    assert KEPT["handle"].poll() == -signal.SIGKILL
