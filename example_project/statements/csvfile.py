"""Read a statement: a CSV file with the columns date, text and amount, as a spreadsheet saves it."""

import csv
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from io import StringIO

from charset_normalizer import from_bytes

from example_project.statements.cells import Amounts, BadCell, Dates

HEADER = ["date", "text", "amount"]
_DELIMITERS = ",;\t|"
# Signs of another 8-bit encoding read as Windows-1252: a symbol or an accented capital inside a word.
_MISREAD = re.compile(r"[a-z][ŒŠŽŸÀ-ÖØ-Þ]|[A-Z][ŠŽŸ][a-z]|[^\W\d_][\u201aƒ„†‡‰¢¥§¯±³¶¹¼¿]+[^\W\d_]")


class BadStatement(ValueError):
    """A file that cannot be booked. The message says which line is wrong, and why."""


@dataclass(frozen=True, slots=True)
class Line:
    """One transaction as the file gives it."""

    booked_on: date
    text: str
    amount: Decimal


def decode(content: bytes) -> str:
    """Return the text of a file in UTF-8, UTF-16 or Windows-1252; raise `BadStatement` for anything else."""
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError:
        # A statement is too short to tell one 8-bit encoding from another, so only one is considered.
        match = from_bytes(content, cp_isolation=["utf_16", "cp1252"]).best()
        text = "" if match is None else str(match)
        if not text or (match.encoding == "cp1252" and _MISREAD.search(text)):
            raise BadStatement("The file is not text in UTF-8. Save it as CSV in UTF-8.") from None
    if "\x00" in text:
        raise BadStatement("The file is not text. Save it as CSV in UTF-8.")
    return text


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
    try:
        for row in reader:
            cells = [cell.strip() for cell in row]
            if any(cells):
                # A surplus cell may be the cents of an amount whose decimal comma was not quoted.
                if len(cells) < len(names) or any(cells[len(names) :]):
                    raise BadStatement(f"line {number}: {len(cells)} columns instead of {len(names)}")
                yield number, [cells[names.index(name)] for name in HEADER]
            number = header_number + reader.line_num + 1
    except csv.Error as error:
        raise BadStatement(f"line {number}: a quotation mark is misplaced, or a cell is too long") from error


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
    number, found = next(((at, line) for at, line in enumerate(lines, start=1) if line.strip()), (1, ""))
    raise BadStatement(f"line {number}: the columns must be {','.join(HEADER)}; found {found.strip()[:60]!r}")


def _checked_names(number: int, names: list[str]) -> list[str]:
    """Return the names without empty ones at the end; raise `BadStatement` if a needed one is there twice."""
    for name in HEADER:
        if names.count(name) > 1:
            raise BadStatement(f"line {number}: there are two columns named {name}")
    while not names[-1]:
        names.pop()
    return names
