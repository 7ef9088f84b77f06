"""The page on the architecture fits the package's tree, and its recipes name every place to change."""

import re

import pytest

from tenantfair.sql import manifest
from tests.support.docs_pages import INTERNALS, ROOT, code, section

PAGE = INTERNALS / "architecture.md"
PACKAGE = ROOT / "tenantfair"


def paths_in(text):
    return {name for name in code(text) if re.fullmatch(r"[a-z][\w/.]*(/|\.py|\.sql|\.css)", name)}


def functions_in(text):
    return {name for name in code(text) if re.fullmatch(r"tenantfair_\w+", name)}


def sources():
    """Return the text of each file that a change may edit, and of each current SQL function, by name."""
    files = [path for suffix in ("py", "sql", "css") for path in PACKAGE.rglob(f"*.{suffix}")]
    editable = [path for path in files if path.parent.name != "migrations" and not path.match("*.v*.sql")]
    return {str(path.relative_to(PACKAGE)): path.read_text() for path in editable} | {
        name: function.definition for name, function in manifest.functions().items()
    }


def test_every_path_exists():
    named = paths_in(PAGE.read_text()) - {"tenantfair/"}

    assert len(named) > 50
    assert [name for name in named if not (PACKAGE / name).exists()] == []


def test_every_function_is_current():
    named = functions_in(PAGE.read_text())

    assert named
    assert named <= manifest.functions().keys()


def test_the_layers_have_every_module():
    modules = {path.name for path in PACKAGE.glob("*.py")} - {"__init__.py"}
    packages = {f"{path.parent.name}/" for path in PACKAGE.glob("*/__init__.py")}

    assert paths_in(section(PAGE, "Layers")) == modules | packages


@pytest.mark.parametrize(
    ("recipe", "example", "unrelated"),
    [
        # The code that uses the column, and the function by which workers of 0.2.0 read it.
        ("Adding a column to runs", "trace_context", {"execution/tracing.py", "tenantfair_lease_extras"}),
        # A docstring that lists the options.
        ("Adding a limit", "burst|rate_limited", {"exceptions.py"}),
    ],
)
def test_a_recipe_names_every_place_that_spells_an_existing_example(recipe, example, unrelated):
    spelled = {name for name, text in sources().items() if re.search(rf"\b({example})\b", text)}
    named = section(PAGE, recipe)

    assert spelled - paths_in(named) - functions_in(named) == unrelated
