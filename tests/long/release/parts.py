"""The parts of the release check, each with its command and a fingerprint of what it depends on."""

import re
import shlex
from typing import NamedTuple

from tenantfair import __version__
from tests.long import matrix
from tests.long.release.dependencies import LISTS, Tree

# Those that fail most often come first.
NAMES = ("recipes", "variants", "matrix", "proof", "soak")
# A release runs these at a larger size: as `make bench`, `make demo`, the proof's scale and the soak.
_REPEATS = (
    "tests/benchmarks/test_benchmarks.py::test_small_workloads",
    "tests/example/test_demo.py::test_the_demo_shows",
    "tests/monitoring/scale/test_rows_read.py",
    "tests/long/soak/test_soak.py",
)
_COMMON = {"Makefile", "pyproject.toml", ".ci/install"}


class Part(NamedTuple):
    target: str
    arguments: str
    fingerprint: str


def parts(root):
    """Return the parts by name, for the files that are in `root` now."""
    today = Tree(root)
    common = _COMMON | {name for name in today.files if name.startswith("tenantfair/")}

    def part(target, arguments, files):
        return Part(target, shlex.join(arguments), today.digest(common | files))

    def needs(*names):
        return today.needed_by(names)

    def variants(tests):
        # A path would change which tests count as variants, so the others are ignored instead.
        ignored = [f"--ignore={name}" for name in sorted(today.tests - tests)]
        options = ["--strict-skips", "--folder-times", f"--sample={__version__}"]
        options += [f"--deselect={name}" for name in _REPEATS]
        return part("test-variants", [*options, *ignored], needs(*tests) | LISTS)

    listed = _listed(today)
    recipes = {test for test in listed if needs(test) & today.pages}
    sliced = _below(today, (path.partition("::")[0] for path in matrix.SLICE))
    found = (
        variants(recipes),
        variants(listed - recipes),
        part("test-matrix", ["--after-ci"], needs("tests/long/matrix.py", *sliced) | LISTS),
        part("proof", ["--no-plain-tests"], needs("tests/long/proof/__main__.py")),
        part("soak", ["--seconds=180"], needs("tests/long/soak/__main__.py")),
    )
    return dict(zip(NAMES, found, strict=True))


def _listed(tree):
    """Return the test files that may have variants or deferred tests."""
    text = b"\n".join(tree.files[f"tests/{name}.txt"] for name in ("variants", "deferred")).decode()
    return _below(tree, re.findall(r"^\w\S*", text, re.MULTILINE))


def _below(tree, paths):
    beginnings = tuple(f"tests/{path}" for path in paths)
    return {test for test in tree.tests if test.startswith(beginnings)}
