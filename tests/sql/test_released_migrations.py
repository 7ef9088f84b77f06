"""Released migrations and the SQL they load never change: users' databases were built from them.

`released.sha256` has the format of `sha256sum`. A release appends its migrations and their SQL files.
"""

from __future__ import annotations

import hashlib
import runpy
from pathlib import Path

import pytest

from tenantfair import migrations, sql

MIGRATIONS = Path(migrations.__file__).parent
LINES = Path(__file__).with_name("released.sha256").read_text().splitlines()
DIGESTS = {name: digest for digest, name in map(str.split, LINES)}


@pytest.mark.parametrize("name", DIGESTS)
def test_a_released_file_is_unchanged(name: str) -> None:
    is_sql = name.endswith(".sql")
    text = sql.load(name.removesuffix(".sql")) if is_sql else (MIGRATIONS / name).read_text(encoding="utf-8")

    assert hashlib.sha256(text.encode()).hexdigest() == DIGESTS[name]


def test_every_file_that_a_released_migration_loads_is_pinned(monkeypatch: pytest.MonkeyPatch) -> None:
    loaded = set()
    monkeypatch.setattr(sql, "load", lambda name: loaded.add(f"{name}.sql") or "")

    for name in DIGESTS:
        if name.endswith(".py"):
            runpy.run_path(str(MIGRATIONS / name))

    assert loaded == {name for name in DIGESTS if name.endswith(".sql")}
