"""Lets a record gain fields although projects have cached it."""

from __future__ import annotations

from dataclasses import fields
from typing import Any, TypeVar

T = TypeVar("T")


def loading_older_pickles(cls: type[T]) -> type[T]:
    """Give the last fields of a dataclass with slots their defaults, if a pickle is older than they are."""

    def set_state(self: Any, state: list[Any]) -> None:
        for place, field in enumerate(fields(self)):
            object.__setattr__(self, field.name, state[place] if place < len(state) else field.default)

    cls.__setstate__ = set_state  # type: ignore[attr-defined]
    return cls
