"""Released migrations never change, nor does the SQL that they run: users' databases were built from them.

`released.sha256` has the format of `sha256sum`. It lists each released migration, each SQL file that one
loads, and as `MIGRATION.executed` the statements that the migration assembles, in both directions.
`python -m tests.sql.test_released_migrations` prints the list for the current migrations.
"""

from __future__ import annotations

import hashlib
import json
import runpy
from collections.abc import Iterable, Iterator
from pathlib import Path
from unittest.mock import patch

import pytest
from django.db.migrations.operations import RunSQL
from django.db.migrations.operations.base import Operation

from tenantfair import migrations, sql
from tenantfair.sql import manifest

MIGRATIONS = Path(migrations.__file__).parent
LINES = Path(__file__).with_name("released.sha256").read_text().splitlines()
DIGESTS = {name: digest for digest, name in map(str.split, LINES)}
RELEASED = [name.removesuffix(".py") for name in DIGESTS if name.endswith(".py")]


def operations_of(migration: str) -> list[Operation]:
    """Run the migration's module anew, so that it reads the manifest and the files as they are now."""
    return runpy.run_path(str(MIGRATIONS / f"{migration}.py"))["Migration"].operations


def statements_of(operations: Iterable[Operation]) -> Iterator[object]:
    for operation in operations:
        if isinstance(operation, RunSQL):
            yield operation.sql, operation.reverse_sql
        yield from statements_of(getattr(operation, "database_operations", ()))


def digest_of(name: str) -> str:
    stem, _, kind = name.rpartition(".")
    if kind == "executed":
        text = json.dumps(list(statements_of(operations_of(stem))))
    else:
        text = sql.load(stem) if kind == "sql" else (MIGRATIONS / name).read_text(encoding="utf-8")
    return hashlib.sha256(text.encode()).hexdigest()


def names_to_pin(released: list[str]) -> list[str]:
    with patch.object(sql, "load", wraps=sql.load) as load, patch.object(manifest, "load", load):
        with_sql = [name for name in released if any(statements_of(operations_of(name)))]
    return [
        *(f"{name}.py" for name in released),
        *(f"{name}.executed" for name in with_sql),
        *sorted({f"{call.args[0]}.sql" for call in load.call_args_list}),
    ]


@pytest.mark.parametrize("name", DIGESTS)
def test_what_was_released_is_unchanged(name: str) -> None:
    assert digest_of(name) == DIGESTS[name]


def test_everything_that_a_released_migration_loads_or_executes_is_pinned() -> None:
    assert names_to_pin(RELEASED) == list(DIGESTS)


def test_the_manifest_can_grow_without_changing_a_released_migration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(manifest.INSTALLED_BY, "9999_later", ("tenantfair_claim.v99", "tenantfair_new.v1"))

    assert {name: digest_of(name) for name in DIGESTS} == DIGESTS


def test_a_change_to_what_a_released_migration_reads_of_the_manifest_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(manifest, "DROPPED", (*manifest.DROPPED, "tenantfair_hold.v1"))

    assert [name for name in DIGESTS if digest_of(name) != DIGESTS[name]] == ["0006_small_claim.executed"]


if __name__ == "__main__":
    for pinned in names_to_pin(sorted(path.stem for path in MIGRATIONS.glob("0*.py"))):
        print(f"{digest_of(pinned)}  {pinned}")
