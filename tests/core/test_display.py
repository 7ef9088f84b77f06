"""Text that differs looks different."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tenantfair.core.display import printable, scope_label, width


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("acme gmbh", "acme gmbh"),
        ("Müller 株式会社", "Müller 株式会社"),
        ("ac\u200bme", r"ac\u200bme"),
        ("\u202eemca", r"\u202eemca"),
        ("a\u2028b", r"a\u2028b"),
        ("a\u00a0b", r"a\xa0b"),
        ("a\u3164\ufe0f", r"a\u3164\ufe0f"),
        ("a\U000e0041", r"a\U000e0041"),
        ("\x1b[2J\r\n", r"\x1b[2J\r\n"),
        ("\ud800", r"\ud800"),
    ],
)
def test_only_what_cannot_be_seen_is_escaped(text, shown):
    assert printable(text) == shown


def test_scopes_that_look_alike_get_different_labels():
    keys = ["", "(tenantless)", '"(tenantless)"', "a\u200b", r"a\u200b", r'"a\u200b"', "a"]

    assert len({scope_label(key) for key in keys}) == len(keys)
    assert [scope_label(key) for key in ("", "(tenantless)", "a")] == ["(tenantless)", '"(tenantless)"', "a"]


@given(st.text())
def test_every_label_is_printable_and_needs_no_further_escapes(text):
    label = scope_label(text)

    assert label.isprintable()
    assert printable(label) == label


def test_width_counts_terminal_columns():
    assert [width(text) for text in ("acme", "株式", "x\u0301", "\U0001f600")] == [4, 4, 1, 2]
