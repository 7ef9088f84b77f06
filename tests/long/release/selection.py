"""Selects the tests of a release that today's own tests do not repeat.

A test that is the same as today's, with all that it depends on, has the same result. The other gates run it.
"""

import ast
import re

from tests.long.release.dependencies import LISTS

# The release's tests of migrations compare their result with today's snapshot, and so need today's tools.
FROM_TODAY = (
    "tests/sql/schema.sql",
    "tests/sql/writer.py",
    "tests/support/db/snapshot.py",
    "tests/support/db/retired.py",
)
_RELEASES = "tests/support/releases.py"


def select(release, today):
    """Return the release's test files that differ from today's, or depend on a file that does."""
    if release.pytest_options != today.pytest_options:
        return set(release.tests)
    # A new conftest.py changes today's tests, although no old file names it.
    added = [name for name in today.files.keys() - release.files.keys() if name.endswith("/conftest.py")]
    folders = tuple(name.removesuffix("conftest.py") for name in added)
    changed = _changed(release, today)
    return {test for test in release.tests if test.startswith(folders) or release.needed_by([test]) & changed}


def _changed(release, today):
    """Return the release's files that are gone, or act otherwise today."""
    changed = {name for name, content in release.files.items() if today.files.get(name) != content}
    changed -= {*LISTS, *FROM_TODAY}
    changed = _beyond_spare_functions(changed, release, today)
    if _RELEASES in changed and _only_gains_releases(release, today):
        # Today's tests still upgrade from each older release. Only those of the last one have moved on.
        changed |= {name for name, text in release.files.items() if re.search(rb"LAST_(RELEASE|SITE)", text)}
        changed.remove(_RELEASES)
    return changed


def _only_gains_releases(release, today):
    old, new = (tree.files.get(_RELEASES, b"").splitlines() for tree in (release, today))
    return old == [line for line in new if line in old or not re.match(rb' +"[\d.]+": ', line)]


def _beyond_spare_functions(changed, release, today):
    """Return those of the changed files that differ in more than functions that the release never names."""
    code = b"\n".join(content for name, content in release.files.items() if name.endswith(".py")).decode()
    named = set(re.findall(r"(?<!def )\b\w+", code))
    helpers = {name for name in changed & today.files.keys() if re.fullmatch(r"tests/.*\.py", name)}
    return changed - {
        name
        for name in helpers - release.tests
        if _used(release.files[name], named) == _used(today.files[name], named)
    }


def _used(source, named):
    """Return the statements of a helper, less the functions and tasks that no name leads to."""
    return [ast.dump(node) for node in ast.parse(source).body if not _is_spare(node, named)]


def _is_spare(node, named):
    if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) or node.name in named:
        return False
    # Hooks act without being named, and so may a function with another decorator, such as a fixture.
    decorators = {ast.unparse(each).partition("(")[0] for each in node.decorator_list}
    return decorators <= {"task", "tenant_task"} and not node.name.startswith(("pytest_", "__"))
