"""Altered copies of the current SQL functions, made at their markers.

`-- step: NAME` marks where a statement can be added, and `-- condition: NAME` where a WHERE clause can be
extended. Tests pause a function there; they do not match any other text of it.
"""

import re
from contextlib import contextmanager

from tenantfair.sql import manifest

_MARKER = re.compile(r"-- (?:step|condition): (\w+)$", re.MULTILINE)


def functions_by_marker():
    """Return the name of the function that each marker is in."""
    return {
        marker: name
        for name, function in manifest.functions().items()
        for marker in _MARKER.findall(function.body)
    }


def markers_in(definition):
    return _MARKER.findall(definition)


def with_statement(marker, statement, definition=None):
    """Return `definition`, by default the shipped function with `marker`, with a statement added there.

    At a condition marker, what the statement performs is evaluated for each row; it has to be true.
    """
    definition = definition or manifest.functions()[functions_by_marker()[marker]].definition
    condition = f"AND {statement.removeprefix('PERFORM ').removesuffix(';')}"
    return definition.replace(f"-- step: {marker}\n", f"{statement}\n").replace(
        f"-- condition: {marker}\n", f"{condition}\n"
    )


def define(session, definition):
    """Create or replace a function as a migration does, bound to the session's current schema."""
    with session.transaction():
        session.execute(
            "SELECT set_config('search_path', quote_ident(current_schema()) || ', pg_temp', true)"
        )
        session.execute(definition)


@contextmanager
def replaced(session, *definitions):
    """Install altered functions under their own names, and put the shipped ones back afterwards."""
    names = [re.match(r"\s*CREATE OR REPLACE FUNCTION (\w+)", each)[1] for each in definitions]
    try:
        for definition in definitions:
            define(session, definition)
        yield
    finally:
        for name in names:
            define(session, manifest.functions()[name].definition)
