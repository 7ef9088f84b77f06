"""Loads the SQL that ships with the package. A file's name is unique across the folders.

`tenantfair_NAME.sql` defines the function of that name. `history/` has the steps of migrations, and any other
file is a statement that Python runs. In a statement, `{{ name }}` stands for another file.
This module imports nothing of the package, because migrations depend on it.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.resources import files
from itertools import dropwhile

# Functions bind to the schema they are installed in by SET search_path FROM CURRENT. What they must store
# is that schema and then pg_temp, whatever path the migration runs under (decision 0001).
_PIN = """
SELECT set_config('tenantfair.caller_search_path', current_setting('search_path'), true);
SELECT set_config('search_path', quote_ident(current_schema()) || ', pg_temp', true);
"""
_UNPIN = """
SELECT set_config('search_path', current_setting('tenantfair.caller_search_path'), true);
"""

# Read now, because an upgrade may replace or remove the files while this process runs.
_TEXTS = {
    path.name.removesuffix(".sql"): path.read_text(encoding="utf-8")
    for folder in files(__name__).iterdir()
    if folder.is_dir()
    for path in folder.iterdir()
    if path.name.endswith(".sql") and not path.name.startswith(".")
}
_HISTORY = {path.name.removesuffix(".sql") for path in (files(__name__) / "history").iterdir()}


@cache
def load(name: str) -> str:
    """Return the text of `name`.sql, from whichever folder has it."""
    if name not in _TEXTS:
        raise FileNotFoundError(f"tenantfair has no SQL file {name}.sql")
    return re.sub(r"\{\{ (\w+) \}\}", lambda part: statement(part[1]), _TEXTS[name])


@cache
def statement(name: str) -> str:
    """Return `load(name)` without its leading comment: tracing tools name a span after the first word."""
    return "\n".join(dropwhile(lambda line: line.startswith("--") or not line, load(name).splitlines()))


def function_files() -> list[str]:
    """Return the names of the files that define today's functions, triggers and types."""
    return sorted(name for name in _TEXTS if name.startswith("tenantfair_"))


def statement_files() -> list[str]:
    """Return the names of the statements that Python runs."""
    return sorted(_TEXTS.keys() - _HISTORY - {*function_files()})


def is_packaged(text: str) -> bool:
    """Return whether `text` is the `statement()` of any file."""
    return text in _statements()


@cache
def _statements() -> frozenset[str]:
    return frozenset(map(statement, _TEXTS))


def install(name: str) -> str:
    """Return the text of `name`.sql to be installed into the current schema, and only there."""
    return pinned(load(name))


def pinned(statements: str) -> str:
    """Return `statements` so that they see the current schema alone, and no other domain on the path."""
    return _PIN + statements + _UNPIN
