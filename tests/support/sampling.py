"""A pytest plugin. With `--sample`, it runs only some cases of the slow tests in `tests/sampled.txt`."""

import math
import re
from collections import defaultdict
from hashlib import sha256
from pathlib import Path

import pytest

_LIST = Path(__file__).parents[1] / "sampled.txt"
SAMPLED = tuple(f"tests/{path}" for path in re.findall(r"^\w\S*", _LIST.read_text(), re.MULTILINE))


def pytest_addoption(parser):
    parser.addoption("--sample", metavar="SEED", help="run a quarter of the cases of each costly test")


@pytest.hookimpl(trylast=True)  # after the selection by markers
def pytest_collection_modifyitems(config, items):
    if (seed := config.getoption("sample")) is None:
        return
    omitted = left_out([item.nodeid for item in items if item.get_closest_marker("slow")], seed)
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid in omitted])
    items[:] = [item for item in items if item.nodeid not in omitted]


def left_out(names, seed):
    """Return those of the tests' ids that are not in the sample."""
    cases = defaultdict(list)

    def position(name):
        # Without the function's name, so that the tests of a file share the fixtures of their cases.
        return sha256(f"{seed} {name.partition('::')[0]} {name.partition('[')[2]}".encode()).digest()

    for name in sorted(names, key=position):
        if name.startswith(SAMPLED):
            cases[name.partition("[")[0]].append(name)
    return {name for own in cases.values() for name in own[math.ceil(len(own) / 4) :]}
