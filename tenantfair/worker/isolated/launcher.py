"""The launcher: a process that has set Django up, and forks one child for each isolated attempt.

A fork takes milliseconds and shares its memory. The worker itself cannot fork, because its threads hold locks
and connections. So at the first need it runs its own command line again, and that process only forks.
If the project's setup makes a fork unsafe, tasks that did not ask for isolation get new `interpreters`.

For each attempt the worker passes two sockets. One goes to the child. On the other the launcher writes the
child's exit code. When the worker ends, the launcher kills all children.

It imports no task: a module may start threads or open connections, which a fork would lose or share.
Another framework may know that its tasks are safe to import.
"""

from __future__ import annotations

import gc
import hashlib
import os
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Mapping, Sequence
from multiprocessing import Pipe
from multiprocessing.connection import Connection, wait
from typing import Final, NoReturn

from django.core.cache import caches
from django.db import connections

from tenantfair import frameworks
from tenantfair.execution import pools
from tenantfair.worker.isolated import interpreters
from tenantfair.worker.isolated.child import Child, hosting_attempts, kill_group
from tenantfair.worker.isolated.interpreters import Interpreters, Launch

# The environment variable that gives the launcher the file descriptor of its socket.
_SOCKET_VARIABLE: Final = "TENANTFAIR_LAUNCHER"
# In place of the digest of an owner: the task asks for a fork.
_NO_OWNER: Final = bytes(hashlib.sha256().digest_size)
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

    def fork(self, owner: str | None) -> Fork:
        """Ask for a child that serves no other `owner`, or with None for a fork. Raises `OSError`."""
        key = _NO_OWNER if owner is None else hashlib.sha256(owner.encode()).digest()
        with self._lock:
            if self._running is None or self._running[0].poll() is not None:
                self._stop()
                self._running = self._start()
            process, requests = self._running
            fork = Fork(process)
            socket.send_fds(requests, [key], [end.fileno() for end in fork.other_ends])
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
    """Be the launcher or one of its interpreters and never return, if this process was started for that."""
    if (link := _inherited(_SOCKET_VARIABLE)) is not None:
        _prepare()
        _Forker(link).serve()
    if (link := _inherited(interpreters.SOCKET_VARIABLE)) is not None:
        _prepare()
        interpreters.serve(link)


def _inherited(variable: str) -> socket.socket | None:
    if (number := os.environ.pop(variable, None)) is None:
        return None
    link = socket.socket(fileno=int(number))
    link.set_inheritable(False)
    link.settimeout(None)  # the project may have set a default
    return link


class _Forker:
    """The launcher's side. It starts no thread, so that a fork is safe."""

    def __init__(self, requests: socket.socket) -> None:
        self._is_safe_to_fork = interpreters.is_safe_to_fork(requests.fileno())
        self._requests = requests
        self._worker = os.getppid()
        # The forks, by process id.
        self._children: dict[int, Launch] = {}
        self._interpreters = Interpreters()
        self._woken, self._waker = socket.socketpair()

    def serve(self) -> NoReturn:
        self._waker.setblocking(False)
        signal.set_wakeup_fd(self._waker.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        try:
            while os.getppid() == self._worker:
                ready = wait([self._requests, self._woken, *self._interpreters.links], _CHECK_SECONDS)
                if self._woken in ready:
                    self._woken.recv(4096)
                self._reap()
                if self._requests in ready and not self._answer():
                    break
                self._interpreters.step()
        finally:
            for pid in self._children:
                kill_group(pid)
            self._interpreters.end()
        os._exit(0)

    def _answer(self) -> bool:
        """Take the next request; return False if the worker has closed its socket."""
        key, descriptors, _, _ = socket.recv_fds(self._requests, len(_NO_OWNER), 2)
        if not key:
            return False
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
        request = Launch(key, *map(Connection, descriptors))
        if key == _NO_OWNER or self._is_safe_to_fork:
            self._fork(request)
        else:
            self._interpreters.add(request)
        return True

    def _fork(self, request: Launch) -> None:
        try:
            pid = os.fork()
        except OSError:
            request.answer(None)
            return
        if pid == 0:
            self._become_child(request)
        request.worker.close()
        self._children[pid] = request

    def _become_child(self, request: Launch) -> NoReturn:
        try:
            os.setsid()
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            for inherited in (self._requests, self._woken, self._waker):
                inherited.close()
            for each in (request, *self._children.values()):
                each.exit_code.close()
            self._interpreters.close_connections()
            with hosting_attempts():
                Child(request.worker).run_once()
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
                self._children.pop(pid).answer(os.waitstatus_to_exitcode(status))


def _prepare() -> None:
    """Load the frameworks. Drop what the project's setup has opened, and children must not share."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    for framework in frameworks.enabled().values():
        framework.preload()
    connections.close_all()
    caches.close_all()
    pools.open_on_demand()
    sys.stdout.flush()
    sys.stderr.flush()
    # A child's collector would otherwise write to every object, and so copy all memory.
    gc.freeze()
