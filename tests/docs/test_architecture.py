"""The page on the architecture fits the package's tree, and its recipes name every file to change."""

import re

import pytest

from tests.support.docs_pages import INTERNALS, ROOT, code, section

PAGE = INTERNALS / "architecture.md"
PACKAGE = ROOT / "tenantfair"


def paths_in(text):
    return {name for name in code(text) if re.fullmatch(r"[a-z][\w/.]*(/|\.py|\.sql|\.css)", name)}


def source_files():
    """Return the files that a change may edit, or replace by a new version."""
    files = [path for suffix in ("py", "sql", "css") for path in PACKAGE.rglob(f"*.{suffix}")]
    return [path for path in files if path.parent.name not in {"migrations", "superseded"}]


def test_every_path_exists():
    named = paths_in(PAGE.read_text()) - {"tenantfair/"}

    assert len(named) > 50
    assert [name for name in named if not (PACKAGE / name).exists()] == []


def test_the_layers_have_every_module():
    modules = {path.name for path in PACKAGE.glob("*.py")} - {"__init__.py"}
    packages = {f"{path.parent.name}/" for path in PACKAGE.glob("*/__init__.py")}

    assert paths_in(section(PAGE, "Layers")) == modules | packages


@pytest.mark.parametrize(
    ("recipe", "example", "unrelated"),
    [
        # The code that uses the column, and the function by which workers of 0.2.0 read it.
        (
            "Adding a column to runs",
            "trace_context",
            {"execution/tracing.py", "sql/claim/tenantfair_claim.v2.sql"},
        ),
        # A docstring that lists the options.
        ("Adding a limit", "burst|rate_limited", {"exceptions.py"}),
    ],
)
def test_a_recipe_names_every_file_that_spells_an_existing_example(recipe, example, unrelated):
    spelled = {
        str(path.relative_to(PACKAGE))
        for path in source_files()
        if re.search(rf"\b({example})\b", path.read_text())
    }

    assert spelled - paths_in(section(PAGE, recipe)) == unrelated
