"""The paths and functions that the page on the architecture names exist."""

import re

from tenantfair.sql import manifest
from tests.support.docs_pages import INTERNALS, ROOT, code

PAGE = INTERNALS / "architecture.md"
PACKAGE = ROOT / "tenantfair"


def paths_in(text):
    return {name for name in code(text) if re.fullmatch(r"[a-z][\w/.]*(/|\.py|\.sql|\.css)", name)}


def functions_in(text):
    return {name for name in code(text) if re.fullmatch(r"tenantfair_\w+", name)}


def test_every_path_exists():
    named = paths_in(PAGE.read_text()) - {"tenantfair/"}

    assert len(named) > 50
    assert [name for name in named if not (PACKAGE / name).exists()] == []


def test_every_function_is_current():
    named = functions_in(PAGE.read_text())

    assert named
    assert named <= manifest.functions().keys()
