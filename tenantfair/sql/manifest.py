"""Lists today's types, functions and triggers, which it reads from the files."""

from __future__ import annotations

import re
from functools import cache
from graphlib import TopologicalSorter
from typing import Final, NamedTuple

from tenantfair.sql import function_files, load, statement_files

FUNCTION: Final = re.compile(
    r"^CREATE OR REPLACE FUNCTION (?P<name>\w+)\(.*?\$(?P=name)\$(?P<body>.*?)\$(?P=name)\$;",
    re.DOTALL | re.MULTILINE,
)
TRIGGER: Final = re.compile(
    r"^CREATE (?:OR REPLACE|CONSTRAINT) TRIGGER (?P<name>\w+).*?EXECUTE FUNCTION .*?;",
    re.DOTALL | re.MULTILINE,
)
TYPE: Final = re.compile(r"^CREATE TYPE (?P<name>\w+) AS \((?:--.*|[^;])*?\);", re.MULTILINE)


class Function(NamedTuple):
    """One function: its file, its whole CREATE statement, and its body."""

    file: str
    definition: str
    body: str

    @property
    def header(self) -> str:
        """The CREATE statement up to the body, without comments."""
        return re.sub("--.*", "", self.definition.partition("\nAS $")[0])

    @property
    def argument_types(self) -> list[str]:
        """The types of the arguments that a caller passes."""
        listed = self.header.partition("(")[2].partition(")")[0].split(",")
        arguments = (each.partition(" DEFAULT ")[0].split() for each in listed)
        return [words[-1] for words in arguments if words and words[0] != "OUT"]


@cache
def functions() -> dict[str, Function]:
    """Return today's functions by name."""
    return {name: function for file in function_files() for name, function in functions_of(file).items()}


def triggers() -> dict[str, str]:
    """Return the CREATE statements of today's triggers by name."""
    return {match["name"]: match[0] for file in function_files() for match in TRIGGER.finditer(load(file))}


def types() -> dict[str, str]:
    """Return the CREATE statements of today's types by name."""
    return {match["name"]: match[0] for file in function_files() for match in TYPE.finditer(load(file))}


def functions_of(file: str) -> dict[str, Function]:
    return {match["name"]: Function(file, match[0], match["body"]) for match in FUNCTION.finditer(load(file))}


@cache
def entry_points() -> frozenset[str]:
    """Return the names of the functions that Python's statements call, and of the public claim function.

    The next release keeps their arguments and results. All others can change with any release.
    """
    code = re.sub("--.*", "", "".join(map(load, statement_files())))
    return frozenset(functions().keys() & {"tenantfair_claim", *re.findall(r"(\w+)\(", code)})


def creation() -> str:
    """Return the SQL that creates the missing types, and creates or replaces all functions."""
    statements = {
        name: f"DO $$ BEGIN\n{definition}\nEXCEPTION WHEN duplicate_object THEN NULL;\nEND $$;"
        for name, definition in types().items()
    } | {name: function.definition for name, function in functions().items()}
    order: TopologicalSorter[str] = TopologicalSorter()
    for name, definition in statements.items():
        code = re.sub("--.*", "", definition)
        # PostgreSQL looks up types at once, and the calls of a function only if it is in LANGUAGE sql.
        needed = statements if "LANGUAGE sql" in code else statements.keys() - functions().keys()
        order.add(name, *(word for word in re.findall(r"\w+", code) if word in needed and word != name))
    return "\n".join(statements[name] for name in order.static_order())
