"""Formats text that users supplied, so that different strings never look the same."""

from __future__ import annotations

import re
import unicodedata
from typing import Final

TENANTLESS_LABEL: Final = "(tenantless)"

# `str.isprintable` accepts these, but fonts draw nothing: fillers, variation selectors, the blank of Braille.
_BLANK: Final = re.compile(
    "[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)


def is_visible(character: str) -> bool:
    """Return whether `character` has a visible glyph or is the plain space."""
    return character.isprintable() and not _BLANK.match(character)


def printable(text: str) -> str:
    """Return `text` with control, direction and invisible characters written as Python escapes."""
    return "".join(char if is_visible(char) else char.encode("unicode_escape").decode() for char in text)


def scope_label(scope_key: str, tenantless: str = TENANTLESS_LABEL) -> str:
    """Return a label for a scope that no other scope has.

    Labels of our own, such as `tenantless` (pass its translation), are in parentheses. A tenant id that
    could be mistaken for one, or that needs escapes, is quoted.
    """
    if not scope_key:
        return tenantless
    if scope_key.startswith(("(", '"')) or printable(scope_key) != scope_key:
        return quoted(scope_key)
    return scope_key


def quoted(text: str) -> str:
    """Return `text` escaped and in double quotes, for use in a sentence."""
    return '"' + printable(text.replace("\\", "\\\\").replace('"', '\\"')) + '"'


def width(text: str) -> int:
    """Return how many terminal columns printable `text` takes."""
    return sum(
        2 if unicodedata.east_asian_width(char) in "WF" else 1
        for char in text
        if unicodedata.category(char) not in ("Mn", "Me")
    )
