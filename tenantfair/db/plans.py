"""Keeps bounded queries on their indexes when the table's statistics are out of date."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from django.db import connections, transaction

_SWITCHES: Final = ("enable_seqscan", "enable_bitmapscan", "jit")
_READ: Final = "SELECT " + ", ".join(f"current_setting('{name}')" for name in _SWITCHES)
_SET: Final = "SELECT " + ", ".join(f"set_config('{name}', %s::text, true)" for name in _SWITCHES)


@contextmanager
def index_scans_only(alias: str) -> Iterator[None]:
    """Rule out sequential and bitmap scans in the block: they read every matching row despite a LIMIT."""
    with transaction.atomic(using=alias), connections[alias].cursor() as cursor:
        cursor.execute(_READ)
        before = cursor.fetchone()
        cursor.execute(_SET, ["off"] * len(_SWITCHES))
        yield
        # The caller's transaction may go on. After an error the rollback restores the settings.
        cursor.execute(_SET, before)
