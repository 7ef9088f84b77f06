"""Checks a call against the signature of a task's function."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from functools import lru_cache
from inspect import signature
from typing import Any


def require_arguments_fit(function: Callable[..., Any], positional: int, names: tuple[str, ...]) -> None:
    """Raise `TypeError` unless `function` takes that many positional arguments and these keywords.

    A decorated function counts with its own signature, since the decorator may add arguments. A built-in
    without a signature, such as `str`, passes.
    """
    (_cached_bind if isinstance(function, Hashable) else _bind)(function, positional, names)


def _bind(function: Callable[..., Any], positional: int, names: tuple[str, ...]) -> None:
    try:
        found = signature(function, follow_wrapped=False)
    except ValueError:
        return
    try:
        found.bind(*[None] * positional, **dict.fromkeys(names))
    except TypeError as error:
        raise TypeError(f"{getattr(function, '__qualname__', 'function')}(): {error}") from None


_cached_bind = lru_cache(maxsize=1000)(_bind)
