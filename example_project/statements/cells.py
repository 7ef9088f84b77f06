"""Read a statement's dates and amounts, written as people in different countries write them.

A cell such as 03/04/2026 or 1.250 has two readings. The other cells of its column decide between them if
they can; otherwise the cell is refused.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal

_LARGEST = Decimal(10) ** 10
_TIME = re.compile(r"[T ][0-9]{1,2}:[0-9]{2}.*")
_DATE_FORMATS = {
    "day first": ("%d %m %Y", "%d %m %y", "%d %b %Y", "%d %b %y", "%d %B %Y"),
    "month first": ("%m %d %Y", "%m %d %y", "%b %d %Y", "%B %d %Y"),
    "year first": ("%Y %m %d", "%y %m %d"),
}
# By decimal sign. Thousands may be separated by the other sign, a space or an apostrophe.
_NUMBERS = {
    sign: re.compile(rf"([0-9]*|[1-9][0-9]{{0,2}}(?:[{other} '\u2019][0-9]{{3}})+)(?:[{sign}]([0-9]+))?")
    for sign, other in (".,", ",.")
}
_NEGATIVE = re.compile(r"[-\u2212] ?(.+)|(.+)-|\((.+)\)")
_CURRENCY = re.compile(r"^([-+\u2212(]?)[$€£] ?| ?[$€£]$")


class BadCell(ValueError):
    """A cell that has no reading, or more than one."""


class Dates:
    """Reads the cells of one date column."""

    def __init__(self, column: Iterable[str]) -> None:
        self.orders = _conventions(map(_date_readings, column))

    def read(self, cell: str) -> date:
        readings = _date_readings(cell)
        if not readings:
            raise BadCell(f"{cell[:40]!r} is not a date; write it like 2026-01-31")
        if len(self.orders) == 1 and self.orders <= readings.keys():
            return readings[next(iter(self.orders))]
        # Dates with dots begin with the day, unless the column shows otherwise.
        if "." in _TIME.sub("", cell) and "day first" in readings and self.orders <= {"day first"}:
            return readings["day first"]
        days = sorted(set(readings.values()))
        if len(days) > 1:
            raise BadCell(f"{cell[:40]!r} can be {' or '.join(map(str, days))}; write the one you mean")
        return days[0]


class Amounts:
    """Reads the cells of one amount column."""

    def __init__(self, column: Iterable[str]) -> None:
        self.decimal_signs = _conventions(map(_amount_readings, column))

    def read(self, cell: str) -> Decimal:
        readings = _amount_readings(cell)
        if not readings:
            raise BadCell(f"{cell[:40]!r} is not an amount")
        fraction, amount = min(readings.values(), key=abs), max(readings.values(), key=abs)
        # Money has two decimals, so the column can only confirm that 1.250 is thousands, not the opposite.
        if fraction != amount and [readings[sign] for sign in self.decimal_signs] != [amount]:
            raise BadCell(
                f"{cell[:40]!r} can be {fraction.normalize():f} or {amount}; write it with two decimals"
            )
        if abs(amount) >= _LARGEST or amount != round(amount, 2):
            raise BadCell(f"{cell[:40]!r} is not an amount of money")
        return amount


def _conventions(column: Iterable[dict[str, object]]) -> set[str]:
    """Return the conventions of the cells that fit only one."""
    return {name for readings in column if len(readings) == 1 for name in readings}


def _date_readings(cell: str) -> dict[str, date]:
    """Return what `cell` means under each order of day, month and year that fits it."""
    text = _TIME.sub("", cell)
    with suppress(ValueError):
        return dict.fromkeys(_DATE_FORMATS, date.fromisoformat(text))
    text = " ".join(re.findall(r"[^-./,\s]+", text))
    readings = {}
    for order, formats in _DATE_FORMATS.items():
        for form in formats:
            with suppress(ValueError):
                readings[order] = datetime.strptime(text, form).date()
    # A month's name or a leading year is clear by itself, and says nothing about the other cells.
    if readings and not re.fullmatch(r"[0-9]{1,2} [0-9]{1,2} [0-9]+", text):
        return dict.fromkeys(_DATE_FORMATS, readings.popitem()[1])
    return readings


def _amount_readings(cell: str) -> dict[str, Decimal]:
    """Return what `cell` means under each decimal sign that fits it."""
    text = _CURRENCY.sub(r"\1", " ".join(cell.split()), count=1)
    negative = _NEGATIVE.fullmatch(text)
    digits = negative[negative.lastindex] if negative else text.removeprefix("+")
    readings = {}
    for sign, pattern in _NUMBERS.items():
        if digits and (match := pattern.fullmatch(digits)):
            whole = re.sub("[^0-9]", "", match[1])
            readings[sign] = Decimal(f"{'-' if negative else ''}{whole}.{match[2] or ''}")
    return readings
