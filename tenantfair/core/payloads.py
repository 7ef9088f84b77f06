"""Encodes payloads as JSON that PostgreSQL can hold.

Arguments, saved state, results and signals all pass through here before they are stored.
The limits are `max_payload_bytes` (UTF-8 bytes of the JSON text) and `max_payload_depth` (nested
containers) of the settings.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import replace
from decimal import Decimal
from json.encoder import encode_basestring
from types import NoneType
from typing import Any, Final, NoReturn

from tenantfair import frameworks
from tenantfair.conf import get_settings
from tenantfair.conf.values import MOST_PAYLOAD_BYTES, Settings
from tenantfair.exceptions import InvalidPayload
from tenantfair.utils.context_variables import override

# Longer containers are written piece by piece, which ends early when they are too large.
_FLAT_ITEMS: Final = 64
_FLAT_ROW_BYTES: Final = 4096
_LEAVES: Final = (str, bytes, int, float, NoneType)
_SIZE_SETTING: Final = "MAX_PAYLOAD_BYTES"

USE_JSON: Final = "Use JSON values: a model's pk, str() of a UUID or a Decimal, isoformat() of a date."

_is_lifted: Final = ContextVar("tenantfair_size_limit_is_lifted", default=False)


def lifted_size_limit() -> AbstractContextManager[None]:
    """Allow the highest `MAX_PAYLOAD_BYTES` in the block, for a payload that holds those of many runs."""
    return override(_is_lifted, True)


def current_limits(task_path: str = "") -> Settings:
    """Return the settings, with the size limit for the caller. Other frameworks have their own."""
    settings = get_settings()
    is_lifted = _is_lifted.get() or frameworks.is_foreign(task_path)
    return replace(settings, max_payload_bytes=MOST_PAYLOAD_BYTES) if is_lifted else settings


def encode(
    value: object,
    *,
    what: str,
    limits: Settings | None = None,
    task_path: str = "",
    own_limit: int | None = None,
) -> str:
    """Return `value` as JSON text. Raises `InvalidPayload`, naming `what`, if it cannot be stored unchanged.

    It refuses NaN and infinities, U+0000, lone surrogates, types JSON does not know, nesting beyond the
    depth limit and text beyond the size limit. Tuples become lists, as in `django.tasks`. `limits` saves
    reading the settings again for each of many values. `own_limit` is a further limit on the size.
    """
    limits = limits or current_limits(task_path)
    max_bytes, limit_name = limits.max_payload_bytes, _SIZE_SETTING
    if own_limit is not None and own_limit <= max_bytes:
        max_bytes, limit_name = own_limit, f"the limit for {what}"
    flat = _flat(value, max_bytes)
    if flat is not None:
        return flat
    writer = _Writer(what, max_bytes, limits.max_payload_depth, limit_name)
    try:
        writer.write(value, 0)
        text = "".join(writer.parts)
        size = size_of(text)
    except InvalidPayload:
        raise
    except UnicodeEncodeError as error:
        raise InvalidPayload(f"{what} holds a lone surrogate") from error
    except Exception as error:  # a custom container runs its own code, which may raise anything
        raise InvalidPayload(f"{what} cannot be read: {type(error).__name__}") from error
    if size > max_bytes:
        raise too_large(f"{what} has", max_bytes, size, limit_name=limit_name)
    return text


def normalize(value: object, *, what: str, task_path: str = "") -> Any:
    """Return `value` as it will come back out of the database; the checks are those of `encode`."""
    return None if value is None else json.loads(encode(value, what=what, task_path=task_path))


def require_bounded(value: object, *, what: str) -> None:
    """Raise `InvalidPayload` if `value` is certainly too large or too deep; the work is bounded."""
    limits = get_settings()
    room = limits.max_payload_bytes

    def visit(item: object, depth: int) -> None:
        nonlocal room
        room -= 1 + (len(item) if isinstance(item, (str, bytes)) else 0)
        if room < 0:
            raise too_large(f"{what} has", limits.max_payload_bytes)
        if isinstance(item, _LEAVES) or not isinstance(item, (Mapping, Sequence)):
            return
        if depth == limits.max_payload_depth:
            raise InvalidPayload(f"{what} is nested more than {limits.max_payload_depth} deep")
        for member in item.values() if isinstance(item, Mapping) else item:
            visit(member, depth + 1)

    visit(value, 0)


def too_large(
    what_has: str, limit: int, size: int | None = None, advice: str = "", limit_name: str = _SIZE_SETTING
) -> InvalidPayload:
    """Return the error for a payload above `limit`. `size` is None if it was not read to its end."""
    amount = f"more than {limit}" if size is None else size
    return InvalidPayload(f"{what_has} {amount} bytes of JSON, and {limit_name} is {limit}{advice}")


def size_of(text: str) -> int:
    """Return the bytes that the limits count for text returned by `encode`."""
    return len(text) if text.isascii() else len(text.encode())


def _flat(value: object, max_bytes: int) -> str | None:
    """Return the text of a scalar or a short flat list or object, as most payloads are; None for others.

    This is a fast path with the same output as `_Writer`, which handles every doubtful value.
    """
    try:
        if type(value) is dict and len(value) <= _FLAT_ITEMS:
            pairs = [f"{_name(key, max_bytes)}:{_scalar(item, max_bytes)}" for key, item in value.items()]
            text = "{" + ",".join(pairs) + "}"
        elif (type(value) is list or type(value) is tuple) and len(value) <= _FLAT_ITEMS:
            text = "[" + ",".join([_scalar(item, max_bytes) for item in value]) + "]"
        else:
            text = _scalar(value, max_bytes)
        size = size_of(text)
    except (ValueError, RuntimeError):  # among them lone surrogates, and a container that changes meanwhile
        return None
    return None if size > max_bytes or "\\u0000" in text else text


def _name(key: object, max_bytes: int) -> str:
    if type(key) is str:
        return _scalar(key, max_bytes)
    raise ValueError


def _scalar(value: object, max_bytes: int) -> str:
    """Return the text of a plain string, number, boolean or None. Raises `ValueError` if it is in doubt."""
    if type(value) is str and len(value) <= max_bytes:
        return encode_basestring(value)
    if type(value) is int:
        return repr(value)
    if type(value) is float and (text := repr(value)).strip("-.0123456789") == "":
        return text
    if value is None:
        return "null"
    if value is True:
        return "true"
    if value is False:
        return "false"
    raise ValueError


class _Writer:
    """Writes one value in one pass, and stops as soon as the text is longer than the limit."""

    def __init__(self, what: str, max_bytes: int, max_depth: int, limit_name: str) -> None:
        self.what = what
        self.limit_name = limit_name
        self.max_bytes = max_bytes
        self.max_depth = max_depth
        self.parts: list[str] = []
        self._length = 0

    def write(self, value: object, depth: int) -> None:
        # Most of a large payload is rows of a few short values.
        if 0 < depth < self.max_depth and (flat := _flat(value, _FLAT_ROW_BYTES)) is not None:
            self._add(flat)
            return
        match value:
            case None:
                self._add("null")
            case bool():
                self._add("true" if value else "false")
            case str():
                self._add(self._text(value))
            case int():
                self._add(self._integer(value))
            case float():
                self._add(self._float(value))
            case bytes():
                self._add(self._text(self._decoded(value)))
            case Mapping():
                self._object(value, self._deeper(depth))
            case Sequence():
                self._array(value, self._deeper(depth))
            case _:
                kind = type(value).__qualname__
                raise InvalidPayload(f"{self.what} holds a {kind}, which JSON does not know. {USE_JSON}")

    def _array(self, value: Sequence[Any], depth: int) -> None:
        before = "["
        for item in value:
            self._add(before)
            self.write(item, depth)
            before = ","
        self._add("]" if before == "," else "[]")

    def _object(self, value: Mapping[Any, Any], depth: int) -> None:
        before = "{"
        names: set[str] = set()
        for key, item in value.items():
            name = self._name(key)
            if name in names:
                raise InvalidPayload(f"{self.what} holds an object with two keys {name}")
            names.add(name)
            self._add(before + name + ":")
            self.write(item, depth)
            before = ","
        self._add("}" if before == "," else "{}")

    def _name(self, key: object) -> str:
        """Return a key in quotes; numbers, booleans and None as `json.dumps` turns them into keys."""
        match key:
            case str():
                return self._text(key)
            case float():
                return f'"{self._float(key)}"'
            case None | bool():
                return f'"{json.dumps(key)}"'
            case int():
                return f'"{self._integer(key)}"'
            case _:
                raise InvalidPayload(f"{self.what} holds an object key that is a {type(key).__qualname__}")

    def _text(self, value: str) -> str:
        if len(value) > self.max_bytes:
            self._too_large()
        if "\0" in value:
            raise InvalidPayload(f"{self.what} holds the character U+0000")
        return encode_basestring(value)

    def _integer(self, value: int) -> str:
        try:
            return int.__repr__(value)
        except ValueError as error:
            raise InvalidPayload(f"{self.what} holds an integer of too many digits") from error

    def _float(self, value: float) -> str:
        if not math.isfinite(value):
            raise InvalidPayload(f"{self.what} holds {value}, which JSON does not know")
        text = float.__repr__(value)
        # jsonb prints 1e+16 as an integer, so the value read back would be an int, and possibly unequal.
        return f"{Decimal(text):f}.0" if "e+" in text else text

    def _decoded(self, value: bytes) -> str:
        try:
            return value.decode()
        except UnicodeDecodeError as error:
            raise InvalidPayload(f"{self.what} holds bytes that are not UTF-8") from error

    def _deeper(self, depth: int) -> int:
        if depth == self.max_depth:
            raise InvalidPayload(f"{self.what} is nested more than {self.max_depth} deep")
        return depth + 1

    def _add(self, part: str) -> None:
        self._length += len(part)
        if self._length > self.max_bytes:
            self._too_large()
        self.parts.append(part)

    def _too_large(self) -> NoReturn:
        raise too_large(f"{self.what} has", self.max_bytes, limit_name=self.limit_name)
