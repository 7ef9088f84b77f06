"""Finds the files outside the package that a test or a script depends on, by reading its source.

A file depends on the modules that it imports, and on the modules, files and folders that its strings name.
In doubt a name counts, because one file too many only repeats a test.
"""

import ast
import hashlib
import re
import subprocess
import tomllib
from collections import defaultdict
from functools import cache
from pathlib import Path, PurePosixPath

# These only say which gate runs a test.
LISTS = {"tests/costly.txt", "tests/deferred.txt", "tests/sampled.txt", "tests/variants.txt"}
# These name folders and pages on behalf of others, so only their imports count.
_GO_BETWEENS = ("tests/conftest.py", "tests/support/docs_pages.py", "tests/long/release/dependencies.py")
# Whoever imports one of these from docs_pages.py may read any page whose path begins so.
_IMPORTED_PAGES = {
    "pages": "",
    "MANUAL_PAGES": "docs/",
    "INTERNALS": "internals/",
    "TUTORIAL": "docs/tutorial.md",
}
_MODULE = r"(?:tests|example_project)(?:\.\w+)"
_LOADS_NEIGHBOURS = re.compile(r"iter_modules|__package__|\.__name__}\.")


class Tree:
    """The files in `root` that git does not ignore."""

    def __init__(self, root):
        self.files = _present(root)
        self._outside = {name for name in self.files if not name.startswith("tenantfair/")}
        self.tests = {name for name in self._outside if re.fullmatch(r"tests/(.*/)?test_\w+\.py", name)}
        self.pages = {name for name in self._outside if re.match(r"docs/|internals/|[^/]+\.md$", name)}
        self.pytest_options = tomllib.loads(self.files["pyproject.toml"].decode())["tool"]["pytest"]
        self._by_ending, self._below, self._helpers = defaultdict(set), defaultdict(set), defaultdict(set)
        self._named = {}
        self._homes = {_folders(name)[0] for name in self.tests}
        for name in self._outside:
            parts = name.split("/")
            for start in range(len(parts)):
                self._by_ending["/".join(parts[start:])].add(name)
            if name in self.tests or name in LISTS:
                continue
            for folder in _folders(name):
                self._below[folder].add(name)
            # Only what is directly in tests/ serves all tests. The users of tests/support import it.
            home = next((folder for folder in _folders(name) if folder in self._homes), None)
            if name.endswith(".py") and (home != "tests" or len(parts) == 2):
                self._helpers[home].add(name)

    def needed_by(self, names):
        """Return these files, all that they lead to, and the helpers in the folders of their tests."""
        found, waiting = set(), set(names)
        while waiting:
            found |= waiting
            waiting = {other for name in waiting for other in self._named_by(name)} - found
        folders = {folder for name in found & self.tests for folder in _folders(name)}
        return found.union(*(self._helpers[folder] for folder in folders))

    def digest(self, names):
        """Return a hash of the names and contents of these files."""
        found = hashlib.sha256()
        for name in sorted(self.files.keys() & names):
            found.update(name.encode() + hashlib.sha256(self.files[name]).digest())
        return found.hexdigest()[:12]

    def _named_by(self, name):
        if name not in self._named:
            self._named[name] = self._read(name) & self._outside if name.endswith(".py") else set()
        return self._named[name]

    def _read(self, name):
        text = _code(self.files[name])
        modules = set(re.findall(f"{_MODULE}+", text))
        folders = _folders(name)
        found = {f"{folder}/__init__.py" for folder in folders}
        if name in self.tests:
            found |= {f"{folder}/conftest.py" for folder in folders}
            modules |= set(re.findall(f"{_MODULE}+", str(self.pytest_options)))
        for module in modules:
            path = module.replace(".", "/")
            found |= {f"{each}{end}" for each in (path, *_folders(path)) for end in (".py", "/__init__.py")}
            # A package that is named as a whole may be run, or installed as an app.
            found |= self._below[path]
        if name in _GO_BETWEENS:
            return found
        if _LOADS_NEIGHBOURS.search(text):
            found |= self._below[folders[0]]
        for imported, beginning in _IMPORTED_PAGES.items():
            if f"tests.support.docs_pages.{imported}" in modules or "*.md" in text:
                found |= {page for page in self.pages if page.startswith(beginning)}
        return found.union(*(self._meant_by(path, folders[0]) for path in _paths_in(text)))

    def _meant_by(self, path, folder):
        """Return the files that a path may stand for, in a file of this folder."""
        near = f"{folder}/{path}"
        if near in self.files:
            return {near}
        files = self._by_ending[path] if "." in path else set()
        # A word that equals a folder of other tests is only a word.
        return files | self._below[path] | (set() if near in self._homes else self._below[near])


@cache
def _code(source):
    """Return Python source without comments and docstrings, and with each imported name in full."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value.value = None  # a docstring
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == "pytest.register_assert_rewrite":
            node.args = []  # it imports none of these modules
    # As text, the imports of a script in a string look like the file's own.
    return re.sub(
        rf"from ({_MODULE}*) import ([\w, *]+)",
        lambda found: " ".join(f"{found[1]}.{each}" for each in re.findall(r"\w+|\*", found[2])),
        ast.unparse(tree),
    )


def _paths_in(text):
    paths = {*re.findall(r"""['"]([\w./-]+?)/?['"]""", text), *re.findall(r"\w[\w./-]*\.\w+", text)}
    # This is a word, or the beginning of a longer path.
    return paths - {"tests"}


def _folders(name):
    """Return the folders that contain a file, from the innermost."""
    return [str(folder) for folder in PurePosixPath(name).parents][:-1]


def _present(root):
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=root, text=True).split("\0")
    return {name: path.read_bytes() for name in names if (path := Path(root, name)).is_file()}
