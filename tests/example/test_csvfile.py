"""The example reads statements as people save them, and refuses what has two readings."""

from contextlib import suppress
from datetime import date
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from example_project.statements.csvfile import BadStatement, Line, read_statement

BOOKED = [
    Line(date(2026, 3, 2), "Bücher", Decimal("-34.90")),
    Line(date(2026, 3, 27), "Salary", Decimal(3100)),
]
PLAIN = "date,text,amount\n2026-03-02,Bücher,-34.90\n2026-03-27,Salary,3100\n"


def dates(*cells):
    content = "date;text;amount\n" + "".join(f"{cell};Rent;1\n" for cell in cells)
    return [str(line.booked_on) for line in read_statement(content)]


def amounts(*cells):
    content = "date;text;amount\n" + "".join(f"2026-03-01;Rent;{cell}\n" for cell in cells)
    return [f"{line.amount:.2f}" for line in read_statement(content)]


@pytest.mark.parametrize(
    "content",
    [
        PLAIN,
        PLAIN.replace("\n", "\r"),
        PLAIN.replace(",", "\t"),
        PLAIN.replace(",", " | "),
        PLAIN.replace("\n", ",\r\n") + ",,,\r\n   \r\n",
        '"DATE","Text","Amount"\n"2026-03-02","Bücher","-34.90"\n"2026-03-27","Salary","3,100.00"',
        "sep=;\nDate;Text;Amount;Fee, net\n02.03.2026;Bücher;-34,90;0\n27.03.2026;Salary;3.100;0\n",
        "By date, with text and amount\n\nid, amount, text, date\n"
        '1, -34.9, Bücher, 3/2/26\n2, "3,100", Salary, 3/27/26',
    ],
)
def test_every_layout_books_the_same(content):
    assert read_statement(content) == BOOKED


@pytest.mark.parametrize(
    ("columns", "rows", "joined"),
    [
        ("amount,balance", ["2,300.00,", "-4.5,90"], "2,300.00"),
        ("amount,balance", ["-$2,300", "-4.50,90.00"], r"-\$2,300"),
        ("amount,balance", ["-34,90,"], "-34,90"),
        ("amount,balance,note", ["2,300.00,950.00,"], "2,300.00"),
        ("balance,amount,note", ["2,300.00,-4.50,"], "2,300.00"),
    ],
)
def test_an_unquoted_comma_in_a_number_is_refused(columns, rows, joined):
    with pytest.raises(BadStatement, match=f"line 2: '{joined}' can be one number or two cells"):
        read_statement(f"date,text,{columns}\n" + "".join(f"2026-03-02,Rent,{row}\n" for row in rows))


@pytest.mark.parametrize(
    "rows", [['"20","300.00"'], ["20, 300.00"], ["20,1300.00"], ["20,300.5", "-4.5,296"]]
)
def test_a_whole_amount_before_a_balance_is_read_where_that_is_clear(rows):
    content = "date,text,amount,balance\n" + "".join(f"2026-03-02,Rent,{row}\n" for row in rows)

    assert read_statement(content)[0].amount == 20


def test_a_dash_beside_a_currency_is_zero():
    assert amounts("$-", " $ -   ", "$1.50") == ["0.00", "0.00", "1.50"]
    assert amounts("- €") == ["0.00"]


def test_two_currencies_are_refused():
    assert amounts("1 €", "2", "3 EUR") == ["1.00", "2.00", "3.00"]
    with pytest.raises(BadStatement, match="line 3: '2 USD' is not in EUR"):
        amounts("1 €", "2 USD")


def test_a_year_of_two_digits_is_last_if_the_statement_would_otherwise_span_years():
    assert dates("20/03/26", "17/03/26") == dates("3/20/26", "3/17/26") == ["2026-03-20", "2026-03-17"]


@pytest.mark.parametrize(
    "cells",
    [["17/03/26"], ["26/03/17", "26/03/20"], ["03/04/26", "04/05/26"], ["25/01/15", "25/12/15", "26/01/15"]],
)
def test_a_year_of_two_digits_is_otherwise_refused_with_its_readings(cells):
    with pytest.raises(BadStatement, match=r"line 2: .* can be .* or "):
        dates(*cells)


def test_dates_are_read_in_each_usual_form():
    forms = [
        "20260302",
        "2026/3/2",
        "2026-03-02 00:00:00",
        "2.3.2026",
        "02.03.26",
        "2-Mar-26",
        "March 2, 2026",
    ]

    assert [dates(form) for form in forms] == [["2026-03-02"]] * len(forms)


def test_other_rows_settle_the_order_of_day_and_month():
    assert dates("05/06/2026", "13/06/2026")[0] == "2026-06-05"
    assert dates("05/06/2026", "06/13/2026")[0] == dates("05.06.2026", "06.13.2026")[0] == "2026-05-06"


@pytest.mark.parametrize("others", [[], ["2026-06-13"], ["13 Jun 2026"], ["13/06/2026", "06/13/2026"]])
def test_a_date_with_two_readings_is_refused_with_both(others):
    with pytest.raises(BadStatement, match="line 2: '05/06/2026' can be 2026-05-06 or 2026-06-05"):
        dates("05/06/2026", *others)


def test_amounts_are_read_in_each_usual_form():
    forms = ["-2300.5", "-2,300.50", "-2.300,50", "-2\u202f300,50", "-2'300.50", "(2300.50)", "2300,50-"]
    forms += ["\u22122300.50", "-$2,300.50", "-2.300,50 €", "-2300.500"]
    forms += ["-2300.50 EUR", "CHF -2'300.50", "-USD2300.5", "\u20132300.50", "-2.30050E+03", "-2,300500e3"]

    assert [amounts(form) for form in forms] == [["-2300.50"]] * len(forms)


def test_other_rows_confirm_thousands():
    assert amounts("2.300", "4,50")[0] == amounts("2,300", "4.50")[0] == "2300.00"


@pytest.mark.parametrize(
    "cells", [["2.300"], ["2,300"], ["2.300", "7"], ["2.300", "4.50"], ["2.300", "4,5", "4.5"]]
)
def test_an_amount_with_two_readings_is_refused_with_both(cells):
    with pytest.raises(BadStatement, match=r"line 2: '2.300' can be 2\.3 or 2300"):
        amounts(*cells)


@pytest.mark.parametrize(
    "cell",
    [
        "",
        "much",
        "NaN",
        "1e3",
        "1_000",
        "0.001",
        "--1",
        "1,23,4",
        "9" * 40,
        "-",
        "$",
        "2.3E+03",
        "1.23457E+05",
        "4.50 DEB",
        "4 EUR 50",
        "1.0E+999",
    ],
)
def test_what_is_no_money_is_refused(cell):
    with pytest.raises(BadStatement, match=r"line 2: .* is not an amount"):
        amounts(cell)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "line 1: the columns must be date,text,amount"),
        ("day,text,amount\n", "line 1: the columns must be date,text,amount; found 'day,text,amount'"),
        (
            "March;;\nday;text;amount\n",
            "line 2: the columns must be date,text,amount; found 'day;text;amount'",
        ),
        ("date,text,amount,Amount\n", "line 1: there are two columns named amount"),
        ("date,text,amount\n", "the file has no transactions"),
        ("date,text,amount\n2026-03-01,Rent\n", "line 2: 2 columns instead of 3"),
        ("date,text,amount,\n2026-03-01,Rent,4,50\n", "line 2: 4 columns instead of 3"),
        ("March\ndate,text,amount\n\n2026-02-30,Rent,1\n", "line 4: '2026-02-30' is not a date"),
        ("date,text,amount\n2026-03-01, ,1\n", "line 2: the text must have 1 to 200 characters"),
        ('date,text,amount\n2026-03-01,"Rent,1\n2026-03-02,Tea,1\n', "line 2: a quotation mark is misplaced"),
    ],
)
def test_a_bad_statement_names_the_line(content, message):
    with pytest.raises(BadStatement, match=message):
        read_statement(content)


CELL = st.text() | st.text("0123456789.,-/ ()$+'T:", max_size=14)
CONTENT = st.text() | st.builds(PLAIN.replace, st.sampled_from(["2026-03-02", "-34.90", ",", "\n"]), CELL)


@given(st.text() | CONTENT)
def test_any_file_gives_transactions_or_says_what_is_wrong(content):
    with suppress(BadStatement):
        lines = read_statement(content)
        assert lines
        assert all(line.amount == round(line.amount, 2) for line in lines)
