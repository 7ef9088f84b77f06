"""Read a statement: a CSV file with the columns date, text and amount, as a spreadsheet saves it."""

import csv
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from io import StringIO

from example_project.statements.cells import Amounts, BadCell, Dates

HEADER = ["date", "text", "amount"]
_DELIMITERS = ",;\t|"
# The two halves of 1,250.00 or 4,50, if the comma was taken for a delimiter.
_THOUSANDS = re.compile(r"[^0-9]{0,5}[1-9][0-9]{0,2},[0-9]{3}(?:\.[0-9]+)?[^0-9]{0,5}")
_CENTS = re.compile(r"[^0-9]{0,5}[0-9]+(?:[. ][0-9]{3})*,[0-9]{1,2}[^0-9]{0,5}")
_QUOTE = "put each number in quotation marks"


class BadStatement(ValueError):
    """A file that cannot be booked. The message says which line is wrong, and why."""


@dataclass(frozen=True, slots=True)
class Line:
    """One transaction as the file gives it."""

    booked_on: date
    text: str
    amount: Decimal


def read_statement(content: str) -> list[Line]:
    """Return the transactions of a file, all or none: `BadStatement` names a line that is wrong."""
    rows = dict(_rows(list(StringIO(content.removeprefix("\ufeff"), newline=""))))
    if not rows:
        raise BadStatement("the file has no transactions")
    dates, amounts = Dates(row[0] for row in rows.values()), Amounts(row[2] for row in rows.values())
    lines = []
    for number, (booked_on, text, amount) in rows.items():
        try:
            lines.append(Line(dates.read(booked_on), text, amounts.read(amount)))
        except BadCell as error:
            raise BadStatement(f"line {number}: {error}") from error
        if not 1 <= len(text) <= 200:
            raise BadStatement(f"line {number}: the text must have 1 to 200 characters")
    return lines


def _rows(lines: list[str]) -> Iterator[tuple[int, list[str]]]:
    """Yield the line number and the cells of `HEADER` for each row below the header that is not empty."""
    header_number, delimiter, names = _find_header(lines)
    reader = csv.reader(lines[header_number:], delimiter=delimiter, skipinitialspace=True, strict=True)
    number = header_number + 1
    amount_at = names.index("amount")
    # The first row that may have a split number, and whether any other shows that cents are left out.
    doubt, omits_cents = "", False
    try:
        for row in reader:
            cells, last = [cell.strip() for cell in row], header_number + reader.line_num
            if any(cells):
                # A surplus cell may be the cents of an amount whose decimal comma was not quoted.
                if len(cells) < len(names) or any(cells[len(names) :]):
                    raise BadStatement(f"line {number}: {len(cells)} columns instead of {len(names)}")
                if joined := _split_number(cells, amount_at, "".join(lines[number - 1 : last])):
                    problem = f"line {number}: {joined[:40]!r} can be one number or two cells; {_QUOTE}"
                    if not cells[-1]:  # the empty cell may be the surplus one
                        raise BadStatement(problem)
                    doubt = doubt or problem
                elif not re.search("[.,][0-9]{2}", cells[amount_at]):
                    omits_cents = True
                yield number, [cells[names.index(name)] for name in HEADER]
            number = last + 1
    except csv.Error as error:
        raise BadStatement(f"line {number}: a quotation mark is misplaced, or a cell is too long") from error
    if doubt and not omits_cents:
        raise BadStatement(doubt)


def _split_number(cells: list[str], amount_at: int, row: str) -> str | None:
    """Return a number whose unquoted comma may have cut the amount short, or moved it to the right."""
    if not re.search("[0-9]", "".join(cells[amount_at + 1 : amount_at + 2])):
        return None
    for at in range(amount_at if cells[-1] else 0, amount_at + 1):
        joined = f"{cells[at]},{cells[at + 1]}"
        if joined in row and (_THOUSANDS.fullmatch(joined) or _CENTS.fullmatch(joined)):
            return joined
    return None


def _find_header(lines: list[str]) -> tuple[int, str, list[str]]:
    """Return the header's line number, its delimiter and its column names; a title above it is skipped."""
    for number, line in enumerate(lines, start=1):
        if all(name in line.lower() for name in HEADER):
            with suppress(csv.Error):
                sniffer = csv.Sniffer()
                sniffer.preferred = sorted(_DELIMITERS, key=line.count, reverse=True)
                # Without quotes, because the sniffer takes a quoted name's neighbour for the delimiter.
                delimiter = sniffer.sniff(line.replace('"', "").replace("'", ""), _DELIMITERS).delimiter
                cells = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
                names = [cell.strip().lower() for cell in cells]
                if set(HEADER) <= set(names):
                    return number, delimiter, _checked_names(number, names)
    filled = [(at, line) for at, line in enumerate(lines, start=1) if line.strip()] or [(1, "")]
    # A title has fewer cells than the line that was meant as the header.
    number, found = next((each for each in filled if _has_enough_cells(each[1])), filled[0])
    raise BadStatement(f"line {number}: the columns must be {','.join(HEADER)}; found {found.strip()[:60]!r}")


def _has_enough_cells(line: str) -> bool:
    return any(sum(bool(cell.strip()) for cell in line.split(each)) >= len(HEADER) for each in _DELIMITERS)


def _checked_names(number: int, names: list[str]) -> list[str]:
    """Return the names without empty ones at the end; raise `BadStatement` if a needed one is there twice."""
    for name in HEADER:
        if names.count(name) > 1:
            raise BadStatement(f"line {number}: there are two columns named {name}")
    while not names[-1]:
        names.pop()
    return names
