"""Judges mutants in one pytest session, with one server and one test database.

Each mutant's test runs twice. It must pass without the mutant, which also shows that earlier mutants have
left nothing behind. It must then fail an assertion: any other exception may only mean that the mutant is not
valid code.
"""

from __future__ import annotations

import json
import os
import pickle
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, TextIO

import pytest
from django.db import connection

from tests.long.mutants.mutant import Mutant

ROOT = Path(__file__).resolve().parents[3]


class Verdict(NamedTuple):
    """`outcome` is "killed", "survived" or "error"; `detail` is the failed assertion, or the error."""

    mutant: Mutant
    outcome: str
    detail: str
    seconds: float


def verdicts(mutants: Sequence[Mutant]) -> Iterator[Verdict]:
    """Yield the verdict on each mutant, in order, from a new process."""
    reader, writer = os.pipe()
    with (
        tempfile.TemporaryFile("w+") as output,
        os.fdopen(reader) as lines,
        subprocess.Popen(
            [sys.executable, "-m", __name__, str(writer)],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            pass_fds=[writer],
        ) as process,
    ):
        os.close(writer)
        try:
            with process.stdin:
                pickle.dump(mutants, process.stdin)
            for mutant in mutants:
                if not (line := lines.readline()):
                    process.wait()
                    output.seek(0)
                    raise RuntimeError(f"pytest ended before it judged {mutant.name}:\n{output.read()}")
                yield Verdict(mutant, *json.loads(line))
        except BaseException:
            # On SIGINT, pytest drops its database and stops its server.
            process.send_signal(signal.SIGINT)
            raise


class Judge:
    """A pytest plugin that replaces the loop over the collected tests with one over the mutants."""

    def __init__(self, mutants: Sequence[Mutant], out: TextIO) -> None:
        self._mutants = mutants
        self._out = out
        self._raised: list[BaseException] = []

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        # The caller may be a test, with its own database on the same server.
        connection.settings_dict["TEST"]["NAME"] = f"test_mutants_{os.getpid()}"
        for mutant in self._mutants:
            began = time.monotonic()
            try:
                outcome, detail = self._judge(mutant, session)
            except Exception as error:
                outcome, detail = "error", f"it does not apply: {error!r}"
            print(json.dumps([outcome, detail, time.monotonic() - began]), file=self._out, flush=True)
        return True

    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
        if call.excinfo is not None:
            self._raised.append(call.excinfo.value)

    def _judge(self, mutant: Mutant, session: pytest.Session) -> tuple[str, str]:
        wanted = f"tests/{mutant.test}"
        items = [item for item in session.items if wanted in (item.nodeid, item.nodeid.partition("[")[0])]
        if not items:
            return "error", "there is no such test"
        if (error := self._first_error(items)) is not None:
            return "error", f"the test does not pass without the mutant: {error!r}"
        with mutant.change.applied():
            error = self._first_error(items)
        if error is None:
            return "survived", ""
        if isinstance(error, AssertionError | pytest.fail.Exception):
            return "killed", str(error)
        return "error", f"the test did not fail an assertion, but raised {error!r}"

    def _first_error(self, items: Sequence[pytest.Item]) -> BaseException | None:
        self._raised.clear()
        for item in items:
            # With the session as the next item, only its own fixtures stay: the database among them.
            item.ihook.pytest_runtest_protocol(item=item, nextitem=item.session)
            if self._raised:
                return self._raised[0]
        return None


def main(descriptor: int) -> None:
    mutants = pickle.load(sys.stdin.buffer)
    files = sorted({f"tests/{mutant.test.partition('::')[0]}" for mutant in mutants})
    os.set_inheritable(descriptor, False)
    # A test that a mutant made fail may leave a connection unclosed. That is no fault of the next test.
    options = ["-q", "--tb=no", "-p", "no:cacheprovider", "-p", "no:unraisableexception"]
    with os.fdopen(descriptor, "w") as out:
        pytest.main([*options, *files], plugins=[Judge(mutants, out)])


if __name__ == "__main__":
    main(int(sys.argv[1]))
