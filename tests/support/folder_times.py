"""Pytest plugin that prints the time spent in each folder, with `--folder-times`."""

from collections import Counter
from pathlib import PurePosixPath

import pytest


def pytest_addoption(parser):
    parser.addoption("--folder-times", action="store_true", help="print the seconds of the slowest folders")


def pytest_terminal_summary(terminalreporter, config):
    if not config.getoption("folder_times"):
        return
    seconds = Counter()
    for reports in terminalreporter.stats.values():
        for report in (each for each in reports if isinstance(each, pytest.TestReport)):
            seconds[PurePosixPath(report.fspath).parent] += report.duration
    terminalreporter.section("slowest folders")
    for folder, total in seconds.most_common(15):
        terminalreporter.line(f"{total:6.0f} s  {folder}")
