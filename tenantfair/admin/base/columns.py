"""The result of `get_list_display()`, which subclasses extend."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any


class Columns(list[Any]):
    """A list to which a tuple can be added too, because one release returned a tuple and the next a list."""

    def __add__(self, other: Iterable[Any]) -> Columns:
        return Columns([*self, *other])

    def __radd__(self, other: Iterable[Any]) -> Columns:
        return Columns([*other, *self])

    def __getitem__(self, index: Any) -> Any:
        found = super().__getitem__(index)
        return Columns(found) if isinstance(index, slice) else found
