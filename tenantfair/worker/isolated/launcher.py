"""The launcher: a process that has set Django up, and forks one child for each isolated attempt.

A fork takes milliseconds and shares its memory. The worker itself cannot fork, because its threads hold locks
and connections. So at the first need it runs its own command line again, and that process only forks.

For each attempt the worker passes two sockets. One goes to the child. On the other the launcher writes the
child's exit code. When the worker ends, the launcher kills all children.

It imports no task: a module may start threads or open connections, which a fork would lose or share.
Another framework may know that its tasks are safe to import.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from multiprocessing import Pipe
from multiprocessing.connection import Connection, wait
from typing import Any, Final, NoReturn

from django.core.cache import caches
from django.db import connections

from tenantfair import frameworks
from tenantfair.execution import pools
from tenantfair.metrics import store
from tenantfair.worker.isolated.child import Child

# The environment variable that gives the launcher the file descriptor of its socket.
_SOCKET_VARIABLE: Final = "TENANTFAIR_LAUNCHER"
_CHECK_SECONDS: Final = 0.5
_CLOSING_SECONDS: Final = 0.5


class Fork:
    """The worker's connections to a child that it has asked for, and the `launcher` that is to start it."""

    def __init__(self, launcher: subprocess.Popen[bytes]) -> None:
        self.launcher = launcher
        self.child, childs_end = Pipe()
        # Gives the child's exit code, or None if it could not be forked.
        self.exit_code, launchers_end = Pipe()
        self.other_ends = (childs_end, launchers_end)

    def close_other_ends(self) -> None:
        """Close this process's copies of them. On macOS that is safe only once they have been received."""
        for end in self.other_ends:
            end.close()

    def close(self) -> None:
        """Close all connections."""
        self.close_other_ends()
        self.child.close()
        self.exit_code.close()


class Launcher:
    """The worker's side: starts the launcher, again if it has died, and asks it for children."""

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        # As they are before any task has run.
        self._command, self._environment, self._folder = command, dict(environment), os.getcwd()
        self._lock = threading.Lock()
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def fork(self) -> Fork:
        """Ask for a child. Raises `OSError`."""
        with self._lock:
            if self._running is None or self._running[0].poll() is not None:
                self._stop()
                self._running = self._start()
            process, requests = self._running
            fork = Fork(process)
            socket.send_fds(requests, [b"."], [end.fileno() for end in fork.other_ends])
        return fork

    def close(self) -> None:
        """End the launcher and its children."""
        with self._lock:
            self._stop()

    def _start(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        ours, theirs = socket.socketpair()
        with theirs:
            process = subprocess.Popen(  # noqa: S603 - this command again
                self._command,
                env=self._environment | {_SOCKET_VARIABLE: str(theirs.fileno())},
                cwd=self._folder,
                stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                # It has to outlive whatever kills the worker's process group.
                start_new_session=True,
            )
        # A launcher that hangs while it starts must not block the threads that ask it.
        ours.setblocking(False)
        return process, ours

    def _stop(self) -> None:
        if self._running is None:
            return
        (process, requests), self._running = self._running, None
        requests.close()
        try:
            process.wait(_CLOSING_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def serve_if_asked() -> None:
    """Be the launcher and never return, if a worker has started this process for that."""
    if (number := os.environ.pop(_SOCKET_VARIABLE, None)) is not None:
        _Forker(socket.socket(fileno=int(number))).serve()


class _Forker:
    """The launcher's side. It starts no thread, so that a fork is safe."""

    def __init__(self, requests: socket.socket) -> None:
        requests.set_inheritable(False)
        self._requests = requests
        self._worker = os.getppid()
        # By process id, where each child's exit code goes.
        self._children: dict[int, Connection[Any, Any]] = {}
        self._woken, self._waker = socket.socketpair()

    def serve(self) -> NoReturn:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_IGN)
        _prepare()
        self._waker.setblocking(False)
        signal.set_wakeup_fd(self._waker.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        try:
            while os.getppid() == self._worker:
                ready = wait([self._requests, self._woken], _CHECK_SECONDS)
                if self._woken in ready:
                    self._woken.recv(4096)
                self._reap()
                if self._requests in ready and not self._answer():
                    break
        finally:
            for pid in self._children:
                kill_group(pid)
        os._exit(0)

    def _answer(self) -> bool:
        """Fork a child for the next request; return False if the worker has closed its socket."""
        message, descriptors, _, _ = socket.recv_fds(self._requests, 1, 2)
        if not message:
            return False
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
        worker: Connection[Any, Any] = Connection(descriptors[0])
        exit_code: Connection[Any, Any] = Connection(descriptors[1])
        with worker:
            try:
                pid = os.fork()
            except OSError:
                _answer_and_close(exit_code, None)
                return True
            if pid == 0:
                self._become_child(worker, exit_code)
        self._children[pid] = exit_code
        return True

    def _become_child(self, worker: Connection[Any, Any], exit_code: Connection[Any, Any]) -> NoReturn:
        try:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            for inherited in (self._requests, self._woken, self._waker):
                inherited.close()
            for connection in (exit_code, *self._children.values()):
                connection.close()
            store.reset()
            Child(worker).run()
        except (EOFError, ConnectionError):
            pass  # the worker has given the run back, or has ended
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(1)

    def _reap(self) -> None:
        for pid in list(self._children):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                kill_group(pid)
                _answer_and_close(self._children.pop(pid), os.waitstatus_to_exitcode(status))


def _answer_and_close(exit_code: Connection[Any, Any], code: int | None) -> None:
    with exit_code, suppress(OSError):  # the worker no longer waits for it
        exit_code.send(code)


def _prepare() -> None:
    """Load the frameworks. Drop what the project's setup has opened, and children must not share."""
    for framework in frameworks.enabled().values():
        framework.preload()
    connections.close_all()
    caches.close_all()
    pools.open_on_demand()
    sys.stdout.flush()
    sys.stderr.flush()
    # A child's collector would otherwise write to every object, and so copy all memory.
    gc.freeze()


def kill_group(pid: int) -> None:
    """Kill the process group of a child: the task, and whatever it has started."""
    with suppress(OSError):  # none of them is left
        os.killpg(pid, signal.SIGKILL)
