"""Starts the children of a supervisor or a worker, and tells each its role in one message.

A child is a new interpreter. It leads a session of its own, so a terminal's signals reach it only through its
parent, and whatever its tasks have started can be ended with it.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple

from tenantfair.utils.process_kinds import VARIABLE, Kind

LOADED_BESIDE: Final = (
    "It loads the project beside the worker. If the project opens a port or takes a lock while it loads, skip"
    ' that where tenantfair.process_kind() is "task" or "settler"'
)


class Program(NamedTuple):
    """A command line, with the environment and the folder to run it in."""

    command: Sequence[str]
    environment: Mapping[str, str]
    folder: str | None = None

    def start(self, descriptors: Sequence[int], **streams: Any) -> subprocess.Popen[bytes]:
        """Start a process that inherits `descriptors`. Raises `OSError`."""
        return subprocess.Popen(  # noqa: S603 - this command again, or our own module
            self.command,
            env=self.environment,
            cwd=self.folder,
            pass_fds=descriptors,
            start_new_session=True,
            **streams,
        )

    def spawn(
        self, kind: Kind, role: object, descriptors: Sequence[int] = (), *, has_input: bool = True
    ) -> tuple[subprocess.Popen[bytes], Connection[Any, Any]]:
        """Start a process that calls `receive_role()`. Return it and the connection to it."""
        ours, theirs = Pipe()
        with theirs:
            environment = {**self.environment, VARIABLE: f"{kind}:{theirs.fileno()}:{os.getpid()}"}
            process = self._replace(environment=environment).start(
                [theirs.fileno(), *descriptors], stdin=None if has_input else subprocess.DEVNULL
            )
        with suppress(OSError):  # it has ended already
            ours.send(role)
        return process, ours


def receive_role() -> tuple[object, Connection[Any, Any]] | None:
    """Return this process's role and the connection to its parent, if `Program.spawn()` has started it."""
    if (value := os.environ.pop(VARIABLE, None)) is None:
        return None
    parent = inherit(int(value.split(":")[1]))
    try:
        return parent.recv(), parent
    except (EOFError, OSError):
        raise SystemExit("The parent process has ended before this one could start.") from None


def inherit(descriptor: int) -> Connection[Any, Any]:
    """Return the connection at a descriptor of the parent's, and keep it from further processes."""
    os.set_inheritable(descriptor, False)
    return Connection(descriptor)
