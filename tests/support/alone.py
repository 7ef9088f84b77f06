"""Pytest plugin that keeps the other test processes waiting while a test with the mark `alone` runs."""

import fcntl
from pathlib import Path

import pytest


@pytest.hookimpl(wrapper=True, tryfirst=True)  # so that the wait does not count towards the test's timeout
def pytest_runtest_protocol(item):
    if not hasattr(item.config, "workerinput"):
        return (yield)
    folder = Path(item.config.option.basetemp).parent
    with (folder / "cores.lock").open("a+") as cores:
        # Only one process waits for the cores, or shared locks would keep overtaking the exclusive one.
        with (folder / "queue.lock").open("a") as queue:
            fcntl.lockf(queue, fcntl.LOCK_EX)
            fcntl.lockf(cores, fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH)
        return (yield)
