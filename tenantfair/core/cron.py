"""Reads cron expressions as people type them. cronsim parses the result."""

from __future__ import annotations

import re
from typing import Final

NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_NAMES: Final = (
    *("MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY", "SUNDAY"),
    *("JANUARY", "FEBRUARY", "MARCH", "APRIL", "JUNE", "JULY", "AUGUST"),
    *("SEPTEMBER", "OCTOBER", "NOVEMBER", "DECEMBER"),
)
# Each field's unit, how many values it has, and what it then starts again with.
_FIELDS: Final = (
    ("minutes", 60, "hour"),
    ("hours", 24, "day"),
    ("days", 31, "month"),
    ("months", 12, "year"),
    ("days", 7, "week"),
)


def normal_form(text: str) -> str:
    """Return five plain fields for a nickname, long names or spaced lists. Other text is left as it is.

    This form is stored.
    """
    if nickname := NICKNAMES.get(text.strip().lower()):
        return nickname
    text = ",".join(part.strip() for part in text.split(",")) if "," in text else text
    text = re.sub("[A-Za-z]{4,}", _short_name, text.replace("\u2013", "-"))
    # SUN is 0, which cannot end a range.
    return re.sub(r"\b(MON|TUE|WED|THU|FRI|SAT)-SUN\b", r"\1-7", text, flags=re.IGNORECASE)


def _short_name(word: re.Match[str]) -> str:
    return word[0][:3] if any(name.startswith(word[0].upper()) for name in _NAMES) else word[0]


def misleading_step(text: str) -> str | None:
    """Return what a step such as */90 does, if that is far from what it seems to say."""
    for field, (unit, size, whole) in zip(normal_form(text).split(), _FIELDS, strict=False):
        if whole == "week" and re.fullmatch(r"\w+/([2-9]|[1-9][0-9]+)", field):
            return f"{field!r} skips no week: it steps through the days of each week"
        # Months differ in length, so no step of a week or more is even.
        longest = 6 if whole == "month" else size / 2
        if (match := re.fullmatch(r"(?:\*|1)/([0-9]{1,9})", field)) and longest < int(match[1]) != size:
            return f"{field!r} is not every {int(match[1])} {unit}: the count starts again each {whole}"
    return None
