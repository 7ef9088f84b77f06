"""Decides whether a program written against a pinned fact still works with the current one."""

from __future__ import annotations

import ast
from typing import NamedTuple

from tests.api.surface import Fact

_EXACT = {"value", "default", "labels", "buckets", "arguments"}


def is_compatible(pinned: Fact, current: Fact) -> bool:
    """Return whether `current` is `pinned`, or only adds to it."""
    if pinned.aspect in {"call", "async call", "record"}:
        return accepts_same_calls(pinned.values[0], current.values[0])
    if pinned.aspect in _EXACT:
        return pinned.values == current.values
    if pinned.aspect == "returns":
        return pinned.values == current.values[: len(pinned.values)]
    return set(pinned.values) <= set(current.values)


def accepts_same_calls(pinned: str, current: str) -> bool:
    """Return whether every call that fits the signature `pinned` means the same under `current`."""
    old, new = _parameters(pinned), _parameters(current)
    matched = set()
    for parameter in old:
        successor = next((each for each in new if _replaces(each, parameter)), None)
        if successor is None or parameter.default not in {None, successor.default}:
            return False
        matched.add(successor)
    return all(each.default is not None for each in set(new) - matched)


class _Parameter(NamedTuple):
    position: int | None
    keyword: str | None
    default: str | None  # as source text; None if the parameter is required


def _replaces(new: _Parameter, old: _Parameter) -> bool:
    return old.position in {None, new.position} and old.keyword in {None, new.keyword}


def _parameters(signature: str) -> list[_Parameter]:
    arguments = ast.parse(f"def function{signature}: ...").body[0].args
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    parameters = [
        _Parameter(position, each.arg if each in arguments.args else None, default and ast.unparse(default))
        for position, (each, default) in enumerate(zip(positional, defaults, strict=True))
    ]
    parameters += [
        _Parameter(None, each.arg, default and ast.unparse(default))
        for each, default in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    ]
    if arguments.vararg:
        parameters.append(_Parameter(len(positional), "*", "()"))
    if arguments.kwarg:
        parameters.append(_Parameter(None, "**", "{}"))
    return parameters
