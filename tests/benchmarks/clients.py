"""Client processes that are started once and then measure what they are told to, together.

Imports nothing but the standard library: a client may be of another environment's Python.
"""

from __future__ import annotations

import subprocess
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Any, Self

# Takes keyword arguments, gets everything ready, and returns what is to be measured.
Preparation = Callable[..., Callable[[], Any]]
# Lets prepared clients go at once, and returns their answers.
Go = Callable[[], list[Any]]

_ROOT = Path(__file__).resolve().parents[2]
_LONGEST_SECONDS = 300


class ClientError(RuntimeError):
    """A client failed or gave no answer in time."""


class Clients:
    """Processes with one pipe each; they end when this one does."""

    def __init__(self, python: str = sys.executable, environment: Mapping[str, str] | None = None) -> None:
        self._python = python
        self._environment = environment
        self._running: list[tuple[subprocess.Popen[bytes], Connection]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        for process, pipe in self._running:
            pipe.close()
            # They keep nothing, and some products leave threads behind that never end.
            process.kill()
            process.wait()
        self._running.clear()

    def run(self, prepare: Preparation, calls: Sequence[Mapping[str, Any]]) -> list[Any]:
        """Prepare one client per element of `calls`, then let them go at once and return their answers."""
        return self.prepare(prepare, calls)()

    def prepare(self, prepare: Preparation, calls: Sequence[Mapping[str, Any]], *, first: int = 0) -> Go:
        """Prepare clients, from number `first` on; they can go any number of times."""
        while len(self._running) < first + len(calls):
            self._start()
        pipes = [pipe for _, pipe in self._running[first : first + len(calls)]]
        for pipe, arguments in zip(pipes, calls, strict=True):
            pipe.send((prepare, dict(arguments)))
        for pipe in pipes:
            _answer(pipe)

        def go() -> list[Any]:
            for pipe in pipes:
                pipe.send("go")
            return [_answer(pipe) for pipe in pipes]

        return go

    def _start(self) -> None:
        ours, theirs = Pipe()
        process = subprocess.Popen(
            [self._python, "-m", __name__, str(theirs.fileno())],
            cwd=_ROOT,
            env=self._environment,
            pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        )
        theirs.close()
        self._running.append((process, ours))


def _answer(pipe: Connection) -> Any:
    if not pipe.poll(_LONGEST_SECONDS):
        raise ClientError(f"a client gave no answer within {_LONGEST_SECONDS} s")
    kind, answer = pipe.recv()
    if kind == "failed":
        raise ClientError(answer)
    return answer


def _serve(pipe: Connection) -> None:
    while True:
        try:
            if (message := pipe.recv()) != "go":
                prepare, arguments = message
                measure = prepare(**arguments)
                pipe.send(("ready", None))
            else:
                pipe.send(("done", measure()))
        except EOFError:
            return
        except Exception:
            pipe.send(("failed", traceback.format_exc()))


if __name__ == "__main__":
    _serve(Connection(int(sys.argv[1])))
