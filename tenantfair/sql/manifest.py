"""Lists the SQL files that define functions and triggers, in the order in which they are installed.

Migrations, the schema check, the doctor, the certificate and the tests all read this list, so none of them
can work on a superseded function. Files that only create or alter tables are named by their migration alone.
"""

from __future__ import annotations

import re
from functools import cache
from typing import Final, NamedTuple

from tenantfair.sql import load

# A released migration's entry never changes. A higher version of a file supersedes the lower ones.
INSTALLED_BY: Final = {
    "0001_initial": (
        "tenantfair_new_run_id.v1",
        "tenantfair_policy_shape.v1",
        "tenantfair_run_shape.v1",
    ),
    "0002_install": (
        "tenantfair_partition_schedule.v1",
        "tenantfair_schedule_guard.v1",
        "tenantfair_fold.v1",
        "tenantfair_pending_fold.v1",
        "tenantfair_run_unfinished.v1",
        "tenantfair_truncate_guard.v1",
        "tenantfair_dormant.v1",
        "tenantfair_skim.v1",
        "tenantfair_probe.v1",
        "tenantfair_grantable.v1",
        "tenantfair_heads.v1",
        "tenantfair_claim.v1",
        "tenantfair_claim_lap.v1",
    ),
}

# Files whose functions a later migration drops without a successor.
DROPPED: Final[tuple[str, ...]] = ()

_DEFINITION: Final = re.compile(
    r"^CREATE OR REPLACE (?:FUNCTION|PROCEDURE) (?P<name>\w+)\(.*?\$(?P=name)\$(?P<body>.*?)\$(?P=name)\$;",
    re.DOTALL | re.MULTILINE,
)


class Function(NamedTuple):
    """One function of the current schema: its file, its whole CREATE statement, and its body."""

    file: str
    definition: str
    body: str


def current_files() -> list[str]:
    """Return the files that define the current schema, in an order in which they can be installed."""
    newest: dict[str, str] = {}
    for names in INSTALLED_BY.values():
        for name in names:
            stem = name.partition(".")[0]
            newest.pop(stem, None)
            newest[stem] = name
    return [name for name in newest.values() if name not in DROPPED]


@cache
def functions() -> dict[str, Function]:
    """Return the functions of the current schema by name."""
    return {
        found["name"]: Function(file, found[0], found["body"])
        for file in current_files()
        for found in _DEFINITION.finditer(load(file))
    }
