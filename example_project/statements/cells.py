"""Read a statement's dates and amounts, written as people in different countries write them.

A cell such as 03/04/2026 or 1.250 has two readings. The other cells of its column decide between them if
they can; otherwise the cell is refused.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import date, datetime, timedelta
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
_EXPONENT = re.compile(r"[0-9]([.,])[0-9]+E[-+]?[0-9]{1,2}", re.IGNORECASE)
_DASHES = re.compile("[\u2010-\u2014\u2212]")
_NEGATIVE = re.compile(r"- ?(.+)|(.+)-|\((.+)\)")
_SYMBOLS = {"$": "USD", "€": "EUR", "£": "GBP"}
# A list, because other letters may change the amount: 4.50 DEB, 1.5 MIO.
_CODES = "AUD|BRL|CAD|CHF|CNY|CZK|DKK|EUR|GBP|HUF|INR|JPY|MXN|NOK|NZD|PLN|RON|SEK|TRY|USD|ZAR"
_CURRENCY = re.compile(rf" ?([$€£]|{_CODES}) ?")
_YEAR = timedelta(days=365)


class BadCell(ValueError):
    """A cell that has no reading, or more than one."""


class Dates:
    """Reads the cells of one date column."""

    def __init__(self, column: Iterable[str]) -> None:
        readings = list(map(_date_readings, column))
        self.orders = _conventions(readings) or _order_within_a_year(readings)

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
        cells = list(column)
        self.decimal_signs = _conventions(map(_amount_readings, cells))
        self.currency = next(filter(None, map(_currency, cells)), None)

    def read(self, cell: str) -> Decimal:
        readings = _amount_readings(cell)
        if not readings:
            raise BadCell(f"{cell[:40]!r} is not an amount")
        if _currency(cell) not in (None, self.currency):
            raise BadCell(f"{cell[:40]!r} is not in {self.currency}, as earlier amounts are")
        if _EXPONENT.search(cell) and any(int(each.as_tuple().exponent) > -2 for each in readings.values()):
            raise BadCell(f"{cell[:40]!r} is not an amount to the cent; save it without an exponent")
        fraction, amount = min(readings.values(), key=abs), max(readings.values(), key=abs)
        # Money has two decimals, so the column can only confirm that 1.250 is thousands, not the opposite.
        if fraction != amount and [readings[sign] for sign in self.decimal_signs] != [amount]:
            raise BadCell(
                f"{cell[:40]!r} can be {fraction.normalize():f} or {amount}; write it with two decimals"
            )
        if abs(amount) >= _LARGEST or amount != round(amount, 2):
            raise BadCell(f"{cell[:40]!r} is not an amount of money")
        return amount


def _conventions(column: Iterable[Mapping[str, object]]) -> set[str]:
    """Return the conventions of the cells that fit only one."""
    return {name for readings in column if len(readings) == 1 for name in readings}


def _order_within_a_year(column: list[dict[str, date]]) -> set[str]:
    """Return the order under which dates such as 15/01/26 are sorted and within a year, unlike year first.

    It never decides for year first, which few people write with two digits.
    """
    orders = [order for order in _DATE_FORMATS if all(order in cell for cell in column)]
    if len(orders) != 2 or orders[1] != "year first":
        return set()
    days, year_first = ([cell[order] for cell in column] for order in orders)
    is_sorted = sorted(days) in (days, days[::-1])
    fits = is_sorted and max(days) - min(days) < _YEAR <= max(year_first) - min(year_first)
    return {orders[0]} if fits else set()


def _currency(cell: str) -> str | None:
    match = _CURRENCY.search(cell)
    return match and _SYMBOLS.get(match[1], match[1])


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
    text = _DASHES.sub("-", " ".join(cell.split()))
    if (currency := _CURRENCY.search(text)) and not (
        re.search("[0-9]", text[: currency.start()]) and re.search("[0-9]", text[currency.end() :])
    ):
        text = text.replace(currency[0], "", 1)
        # A spreadsheet's accounting format shows zero as a dash beside the currency.
        text = "0" if text == "-" else text
    negative = _NEGATIVE.fullmatch(text)
    digits = "".join(negative.groups("")) if negative else text.removeprefix("+")
    if exponent := _EXPONENT.fullmatch(digits):
        return {exponent[1]: Decimal(f"{'-' if negative else ''}{digits.replace(',', '.')}")}
    readings = {}
    for sign, pattern in _NUMBERS.items():
        if digits and (match := pattern.fullmatch(digits)):
            whole = re.sub("[^0-9]", "", match[1])
            readings[sign] = Decimal(f"{'-' if negative else ''}{whole}.{match[2] or ''}")
    return readings
