"""A pytest plugin. With `--sample`, it runs only some cases of the slow tests in `tests/sampled.txt`."""

import math
import re
from collections import defaultdict
from hashlib import sha256
from pathlib import Path

import pytest

_LIST = Path(__file__).parents[1] / "sampled.txt"
_LINES = re.findall(r"^(\w\S*) *(.*)", _LIST.read_text(), re.MULTILINE)
SAMPLED = tuple(f"tests/{path}" for path, _word in _LINES)
THINNED = tuple(f"tests/{path}" for path, word in _LINES if word == "thinned")


def pytest_addoption(parser):
    parser.addoption("--sample", metavar="SEED", help="run a quarter of the cases of each costly test")


@pytest.hookimpl(trylast=True)  # after the selection by markers
def pytest_collection_modifyitems(config, items):
    if (seed := config.getoption("sample")) is None:
        return
    slow, variants = (
        [item.nodeid for item in items if item.get_closest_marker(marker)] for marker in ("slow", "variant")
    )
    omitted = left_out(slow, seed) | thinned_out(variants, seed)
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


def thinned_out(names, seed):
    """Return the ids of all but a third of each file's tests, in the folders that are thinned."""
    tests = defaultdict(set)
    for name in names:
        if name.startswith(THINNED):
            tests[name.partition("::")[0]].add(name.partition("[")[0])
    shuffled = [
        sorted(own, key=lambda test: sha256(f"{seed} {test}".encode()).digest()) for own in tests.values()
    ]
    omitted = {test for own in shuffled for test in own[math.ceil(len(own) / 3) :]}
    return {name for name in names if name.partition("[")[0] in omitted}
