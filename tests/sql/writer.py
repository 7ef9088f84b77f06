"""Writes the edited functions and triggers into migrations: the first step of `make sql`.

It compares the editable files with the SQL of the migrations. Its own migrations are left out of that, and
written anew, for as long as they are unreleased and no other follows them.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from tenantfair import sql
from tenantfair.sql import manifest
from tests.sql.test_released_migrations import MIGRATIONS, RELEASED, operations_of, statements_of
from tests.support.db.retired import RETIRED_FUNCTIONS

HISTORY = Path(sql.__file__).with_name("history")
MARK = "Written by `make sql`; do not edit."
SUMMARIES = {
    "new_functions": "Adds functions.",
    "functions": "Installs the functions and triggers that have changed.",
}
MIGRATION = '''"""{summary} {mark}"""

from django.db import migrations

from tenantfair.migrations._locks import lock_with_parking
from tenantfair.sql import install


class Migration(migrations.Migration):
    dependencies = [("tenantfair", "{previous}")]

    operations = [
        lock_with_parking(),
        migrations.RunSQL(install("{stem}"), install("{stem}.reverse")),
        lock_with_parking(),
    ]
'''

CREATIONS = {
    "function": manifest.FUNCTION,
    "trigger": manifest.TRIGGER,
    "type": re.compile(r"^CREATE TYPE (?P<name>\w+) AS \(.*?\);$", re.DOTALL | re.MULTILINE),
}
DROP = re.compile(r"DROP (?P<kind>FUNCTION|PROCEDURE|TRIGGER|TYPE) (?:IF EXISTS )?(?P<names>[^;]+)")
BY_HAND = 'That needs a migration written by hand; see "Where the SQL is" in internals/architecture.md.'

# CREATE statements by kind and name.
Definitions = dict[tuple[str, str], str]


class Refused(Exception):
    """The editable files have a change that this command cannot write."""


class Step(NamedTuple):
    """The statements of one migration."""

    forward: list[str]
    reverse: list[str]


def defined_in(files: dict[str, str]) -> Definitions:
    """Return what the editable files define, given their texts by name."""
    found: Definitions = {}
    for file, text in files.items():
        rest = text
        for kind, pattern in CREATIONS.items():
            for match in pattern.finditer(text):
                if (kind, match["name"]) in found:
                    raise Refused(f"{file}.sql defines the {kind} {match['name']} a second time.")
                found[kind, match["name"]] = match[0]
            rest = pattern.sub("", rest)
        if unread := _code(rest):
            raise Refused(
                f"{file}.sql has {unread[:60]!r}. It may only have CREATE OR REPLACE FUNCTION, with the"
                " function's name as the dollar tag, CREATE OR REPLACE TRIGGER and CREATE TYPE."
            )
    return found


def left_by(script: str) -> Definitions:
    """Return what exists after the statements of `script`."""
    events = [(match, kind) for kind, pattern in CREATIONS.items() for match in pattern.finditer(script)]
    events += [
        (match, match["kind"].lower().replace("procedure", "function")) for match in DROP.finditer(script)
    ]
    found: Definitions = {}
    for match, kind in sorted(events, key=lambda event: event[0].start()):
        if match.re is DROP:
            for dropped in re.sub(r"\([^)]*\)", "", match["names"]).split(","):
                found.pop((kind, dropped.split()[0]), None)
        else:
            found[kind, match["name"]] = match[0]
    return found


def steps(script: str, wanted: Definitions) -> dict[str, Step]:
    """Return the migrations, by name and in order, that turn what `script` installs into `wanted`."""
    installed = left_by(script)
    if removed := installed.keys() - wanted.keys() - {("function", name) for name in RETIRED_FUNCTIONS}:
        kind, name = min(removed)
        raise Refused(f"No file defines the {kind} {name} any more. {BY_HAND}")
    added, replaced = {}, Step([], [])
    for (kind, name), new in sorted(wanted.items()):
        old = installed.get((kind, name), "")
        if new == old or (kind != "function" and _code(new) == _code(old)):
            continue
        if kind == "type" and re.search(rf"ALTER TYPE {name}\b", script):
            continue  # only a database can tell; test_definitions asks one
        if kind == "type" or (kind == "trigger" and not _can_replace_trigger(old or new, new)):
            raise Refused(f"The {kind} {name} is new or has changed. {BY_HAND}")
        if kind == "function" and not old:
            added[name] = new
            continue
        if kind == "function" and _signature(new) != _signature(old):
            raise Refused(
                f"The arguments, result, SET or SECURITY clauses of {name} have changed, and the last release"
                " relies on them. Keep this function, and add one with a new name."
            )
        replaced.forward.append(new)
        replaced.reverse.append(old or f"DROP TRIGGER {name} ON {_table(new)};")
    # Two migrations, for the way back: a call that waits for the reverse has already begun in the newer
    # function, and needs the added ones until it ends.
    additions = Step(manifest.in_creation_order(added), [f"DROP FUNCTION {name};" for name in added])
    return {name: step for name, step in zip(SUMMARIES, (additions, replaced), strict=True) if step.forward}


def _code(text: str) -> str:
    return " ".join(re.sub("--.*", "", text).split())


def _signature(function: str) -> list[str]:
    header = re.split(r"\$\w+\$", _code(function))[0]
    free = r"\b(IMMUTABLE|STABLE|VOLATILE|STRICT|(LANGUAGE|PARALLEL|COST|ROWS) \w+)\b"
    return re.findall(r"\w+|\S", re.sub(free, "", header))


def _table(trigger: str) -> str:
    return _code(trigger).partition(" ON ")[2].split()[0]


def _can_replace_trigger(old: str, new: str) -> bool:
    return "CREATE CONSTRAINT" not in old + new and _table(old) == _table(new)


def outdated(released: Collection[str] = RELEASED) -> dict[Path, str | None]:
    """Return the files that must change, each with its new text, or with None if it must go."""
    kept = sorted(MIGRATIONS.glob("0*.py"))
    fits = max(path.stem.partition("_fits_")[2] or path.stem[:4] for path in kept)
    files: dict[Path, str | None] = {}
    while kept[-1].stem not in released and MARK in kept[-1].read_text(encoding="utf-8"):
        files[kept.pop()] = None
    sources = "".join(path.read_text(encoding="utf-8") for path in kept)
    files |= {path: None for path in HISTORY.glob("0*_functions*.sql") if f'"{path.stem}"' not in sources}

    forwards = [forward for path in kept for forward, _ in statements_of(operations_of(path.stem))]
    script = ";\n".join(each if isinstance(each, str) else ";\n".join(each) for each in forwards)
    wanted = defined_in({file: sql.load(file) for file in sql.function_files()})
    previous = kept[-1].stem
    for name, step in steps(script, wanted).items():
        stem = f"{int(previous[:4]) + 1:04}_{name}"
        module = MIGRATIONS / f"{stem}_fits_{fits}.py"
        files[module] = MIGRATION.format(summary=SUMMARIES[name], mark=MARK, previous=previous, stem=stem)
        for suffix, statements in (("sql", step.forward), ("reverse.sql", step.reverse)):
            files[HISTORY / f"{stem}.{suffix}"] = "\n\n".join([f"-- {MARK}", *statements]) + "\n"
        previous = module.stem
    return {
        path: text
        for path, text in files.items()
        if not path.exists() or path.read_text(encoding="utf-8") != text
    }


def main(released: Collection[str] = RELEASED) -> None:
    try:
        files = outdated(released)
    except Refused as refusal:
        sys.exit(f"Nothing was written. {refusal}")
    for path, text in sorted(files.items()):
        if text is None:
            path.unlink()
        else:
            path.write_text(text, encoding="utf-8")
        print("removed" if text is None else "wrote", path.relative_to(MIGRATIONS.parents[1]))


if __name__ == "__main__":
    main()
