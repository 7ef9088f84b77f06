"""Splits a read of many whole runs into pages that are bounded in bytes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from django.db.models import Func, IntegerField

PAYLOADS: Final = (
    "args",
    "kwargs",
    "state",
    "result",
    "pending_signals",
    "errors",
    "followed_end",
    "metadata",
)
# The size of a run's largest payload as it is stored. It costs no read, but may be a hundredth of the text.
STORED_BYTES: Final = Func(
    *(Func(name, function="pg_column_size") for name in PAYLOADS),
    function="greatest",
    output_field=IntegerField(),
)
_PAGE_BYTES: Final = 2**18


def by_size(sizes: Iterable[tuple[int, int]]) -> Iterator[list[int]]:
    """Yield the keys of pairs of a key and its `STORED_BYTES`, in order. A page has at least one."""
    page, total = [], 0
    for key, size in sizes:
        page.append(key)
        if (total := total + size) >= _PAGE_BYTES:
            yield page
            page, total = [], 0
    if page:
        yield page
