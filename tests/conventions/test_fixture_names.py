"""No fixture takes a name that readers know with another meaning."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest_django

TESTS = Path(__file__).parents[1]


def fixtures_in(source: str) -> Iterator[str]:
    for function in ast.walk(ast.parse(source)):
        for decorator in getattr(function, "decorator_list", ()):
            if ast.unparse(getattr(decorator, "func", decorator)).endswith("fixture"):
                options = {option.arg: option.value for option in getattr(decorator, "keywords", ())}
                yield ast.literal_eval(options["name"]) if "name" in options else function.name


@cache
def fixtures_under(folder: Path) -> list[tuple[Path, str]]:
    sources = {path: path.read_text(encoding="utf-8") for path in folder.rglob("*.py")}
    return [(path, name) for path, text in sources.items() if "fixture" in text for name in fixtures_in(text)]


def test_a_fixture_is_found_under_the_name_that_tests_ask_for() -> None:
    source = """
@pytest.fixture
def plain(): ...
@pytest.fixture(scope="module", name="renamed")
def function(): ...
@contextmanager
def helper(): ...
"""
    assert list(fixtures_in(source)) == ["plain", "renamed"]


def test_no_fixture_shadows_one_of_pytest_django() -> None:
    taken = {name for _, name in fixtures_under(Path(pytest_django.__file__).parent)}
    assert {"db", "client", "settings"} <= taken
    assert [(path, name) for path, name in fixtures_under(TESTS) if name in taken] == []


def test_only_the_top_conftest_defines_domain() -> None:
    assert [path for path, name in fixtures_under(TESTS) if name == "domain"] == [TESTS / "conftest.py"]
