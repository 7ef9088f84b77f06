"""Programs written against a release keep working: the package has all that public-api.md lists."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import tenantfair
from tenantfair import exceptions
from tests.api import surface
from tests.api.compatibility import accepts_same_calls, is_compatible
from tests.api.surface import Fact
from tests.support.docs_pages import code, table

PAGE = Path(__file__).with_name("public-api.md")
HEADINGS = [line.removeprefix("### ") for line in PAGE.read_text().splitlines() if line.startswith("### ")]


@pytest.mark.django_db
def test_nothing_that_was_released_is_removed_or_changed() -> None:
    tables = surface.describe()
    broken = []
    for heading in HEADINGS:
        current = {(fact.name, fact.aspect): fact for fact in tables[heading]}
        for name, aspect, values in table(PAGE, heading):
            pinned = Fact(name.strip("`"), aspect, tuple(code(values)))
            fact = current.get((pinned.name, pinned.aspect))
            if fact is None:
                broken.append(f"{heading}: {pinned.name} ({aspect}) is gone")
            elif not is_compatible(pinned, fact):
                changes = sorted(set(pinned.values) - set(fact.values))
                broken.append(f"{heading}: {pinned.name} ({aspect}) had {changes}, and has {fact.values}")
    assert not broken, "\n".join(broken)
    assert set(HEADINGS) == tables.keys()


@pytest.mark.parametrize(
    ("pinned", "current"),
    [
        ("(a, b=1)", "(a, b=1, c=None)"),
        ("(a)", "(a=None, *args, b=1, **kwargs)"),
        ("(*, a, b=1)", "(a, *, c=2, b=1)"),
        ("(a, /)", "(b)"),
    ],
)
def test_a_signature_may_grow(pinned: str, current: str) -> None:
    assert accepts_same_calls(pinned, current)


@pytest.mark.parametrize(
    ("pinned", "current"),
    [
        ("(a, b)", "(a)"),
        ("(a, b)", "(b, a)"),
        ("(a)", "(b)"),
        ("(a)", "(a, /)"),
        ("(a)", "(*, a)"),
        ("(a)", "(a, *, b)"),
        ("(a=1)", "(a)"),
        ("(a=None)", "(a=2)"),
        ("(a, c=1)", "(a, b=1, c=1)"),
        ("(*args)", "(a=1, *args)"),
        ("(a, **kwargs)", "(a)"),
    ],
)
def test_a_signature_that_breaks_a_call_is_incompatible(pinned: str, current: str) -> None:
    assert not accepts_same_calls(pinned, current)


@pytest.mark.parametrize(
    ("aspect", "current", "expected"),
    [
        ("bases", "bca", True),
        ("bases", "a", False),
        ("returns", "abc", True),
        ("returns", "acb", False),
        ("labels", "abc", False),
    ],
)
def test_only_some_lists_may_grow(aspect: str, current: str, expected: bool) -> None:
    assert is_compatible(Fact("x", aspect, ("a", "b")), Fact("x", aspect, tuple(current))) is expected


def test_the_docstring_of_the_package_names_every_public_module() -> None:
    named = {f"tenantfair.{name}" for name in code(tenantfair.__doc__)}
    assert set(surface.MODULES) <= named


def test_every_exception_is_exported() -> None:
    defined = {
        name
        for name, member in vars(exceptions).items()
        if isinstance(member, type) and issubclass(member, exceptions.TenantFairError)
    }
    assert defined <= set(exceptions.__all__)


def test_importing_the_package_imports_no_models() -> None:
    """Django imports `tenantfair` before its registry is ready."""
    child = subprocess.run(
        [
            sys.executable,
            "-c",
            "import sys, tenantfair; print(any(m.startswith('django') for m in sys.modules))",
        ],
        capture_output=True,
        text=True,
        check=True,
    )
    assert child.stdout.strip() == "False"
