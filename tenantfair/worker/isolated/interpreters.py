"""New interpreters for isolated attempts, in a project that is not safe to fork.

A fork lacks the threads that the project's setup has started, and shares its sockets with all other forks.
A new interpreter has its own, but takes seconds to start. So it stays for its tenant's next attempts.

Each has a socket to the launcher. It says there that it is ready, receives the worker's connection for one
attempt, and says that it is busy. It exits when the launcher closes that socket.
"""

from __future__ import annotations

import math
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple, NoReturn

from tenantfair.worker.isolated.child import START_SECONDS, Accepted, Child, hosting_attempts, kill_group
from tenantfair.worker.process.exit import command_line, limit_exit, own_environment

# The environment variable that gives an interpreter the file descriptor of its socket.
SOCKET_VARIABLE: Final = "TENANTFAIR_INTERPRETER"

# Each is a whole copy of the project. Tenants that have none may start as many again.
_MOST_BUSY: Final = 10
_IDLE_SECONDS: Final = 30.0
# How long its exit hooks may take.
_EXIT_SECONDS: Final = 3.0
_READY: Final = b"r"
_BUSY: Final = b"b"


class Launch(NamedTuple):
    """A worker's request for a process. Only attempts with the same `key` share an interpreter."""

    key: bytes
    worker: Connection[Any, Any]
    exit_code: Connection[Any, Any]

    def answer(self, code: int | None) -> None:
        """Tell the worker how the attempt's process has ended, or with None that there was none."""
        with suppress(OSError):  # the worker no longer waits for it
            self.exit_code.send(code)
        self.close()

    def close(self) -> None:
        """Close both connections."""
        self.worker.close()
        self.exit_code.close()


def is_safe_to_fork(own: int) -> bool:
    """Return whether this process has one thread, and no open file but its logs and the descriptor `own`."""
    # The system libraries of macOS can crash in a fork.
    if sys.platform != "linux" or threading.active_count() > 1 or not os.path.isdir("/dev/fd"):
        return False
    import fcntl  # noqa: PLC0415 - Windows lacks it, and imports this module

    for descriptor in set(map(int, os.listdir("/dev/fd"))) - {0, 1, 2, own}:
        with suppress(OSError):  # it was that of the listing
            if not fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_APPEND:
                return False
    return True


@dataclass(eq=False, slots=True)
class _Interpreter:
    process: subprocess.Popen[bytes]
    link: socket.socket
    key: bytes
    request: Launch | None
    # Until when it may start, be idle or exit. An attempt is limited by the worker.
    deadline: float
    is_starting: bool = True

    @property
    def is_exiting(self) -> bool:
        return self.link.fileno() < 0

    @property
    def is_idle(self) -> bool:
        return self.request is None and not self.is_exiting

    def hand_over(self, request: Launch) -> None:
        self.request, self.is_starting, self.deadline = request, False, time.monotonic() + START_SECONDS
        with suppress(OSError):  # it has died, which the next step reports
            socket.send_fds(self.link, [b"."], [request.worker.fileno()])

    def retire(self) -> None:
        self.link.close()
        self.deadline = time.monotonic() + _EXIT_SECONDS

    def listen(self) -> None:
        try:
            message = self.link.recv(1)
        except BlockingIOError:
            return
        except OSError:
            message = b""
        if not message or self.request is None:
            self.retire()
        elif message == _BUSY:
            self.deadline = math.inf
        elif self.is_starting:
            self.hand_over(self.request)
        else:
            self.request.answer(0)
            self.request, self.deadline = None, time.monotonic() + _IDLE_SECONDS


class Interpreters:
    """The launcher's side: finds or starts an interpreter for each request, in the order of their arrival."""

    def __init__(self) -> None:
        self._all: list[_Interpreter] = []
        self._waiting: list[Launch] = []

    @property
    def links(self) -> list[socket.socket]:
        """The sockets at whose messages `step()` is due."""
        return [each.link for each in self._all if not each.is_exiting]

    def add(self, request: Launch) -> None:
        """Accept a request for the next `step()`."""
        with suppress(OSError):  # the worker has given the run back
            request.worker.send(Accepted())
        self._waiting.append(request)

    def step(self) -> None:
        """Notice the interpreters that are ready, late or dead, and serve the requests that can be served."""
        for each in self._all[:]:
            if not each.is_exiting:
                each.listen()
            if (code := each.process.poll()) is not None:
                kill_group(each.process.pid)
                each.link.close()
                self._all.remove(each)
                if each.request is not None:
                    each.request.answer(code)
            elif time.monotonic() > each.deadline:
                if each.is_idle:
                    each.retire()
                else:
                    kill_group(each.process.pid)
        self._waiting = [request for request in self._waiting if not self._serve(request)]

    def close_connections(self) -> None:
        """Close this process's connections to the interpreters and for the requests."""
        for link in self.links:
            link.close()
        for request in filter(None, [*self._waiting, *(each.request for each in self._all)]):
            request.close()

    def end(self) -> None:
        """Kill the busy interpreters, and let the idle ones run their exit hooks."""
        for each in self._all:
            if each.request is not None:
                kill_group(each.process.pid)
        self.close_connections()
        deadline = time.monotonic() + _EXIT_SECONDS
        for each in self._all:
            with suppress(subprocess.TimeoutExpired):
                each.process.wait(deadline - time.monotonic())
            kill_group(each.process.pid)

    def _serve(self, request: Launch) -> bool:
        busy = [each.key for each in self._all if each.request is not None]
        idle = [each for each in self._all if each.is_idle]
        if own := next((each for each in idle if each.key == request.key), None):
            own.hand_over(request)
            return True
        if len(busy) >= (_MOST_BUSY if request.key in busy else 2 * _MOST_BUSY):
            return False
        if idle and len(busy) + len(idle) >= _MOST_BUSY:
            min(idle, key=lambda each: each.deadline).retire()
        try:
            self._all.append(_start(request))
        except OSError:
            request.answer(None)
        return True


def _start(request: Launch) -> _Interpreter:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    with theirs:
        process = subprocess.Popen(  # noqa: S603 - this command again
            command_line(),
            env=own_environment() | {SOCKET_VARIABLE: str(theirs.fileno())},
            pass_fds=[theirs.fileno()],
            start_new_session=True,
        )
    return _Interpreter(process, ours, request.key, request, time.monotonic() + START_SECONDS)


def serve(launcher: socket.socket) -> NoReturn:
    """Be such an interpreter: make one attempt after another, and then exit with the exit hooks."""
    try:
        with launcher, hosting_attempts():
            while (worker := _next_worker(launcher)) is not None:
                # The worker may have given the run back meanwhile.
                with worker, suppress(EOFError, ConnectionError):
                    if not Child(worker).run_and_stay():
                        break
    finally:
        limit_exit(0, time.monotonic() + _EXIT_SECONDS)
    sys.exit(0)


def _next_worker(launcher: socket.socket) -> Connection[Any, Any] | None:
    with suppress(ConnectionError):
        launcher.sendall(_READY)
        for descriptor in socket.recv_fds(launcher, 1, 1)[1]:
            os.set_inheritable(descriptor, False)
            launcher.sendall(_BUSY)
            return Connection(descriptor)
    return None
