"""The generated parts of the manual are those of the code."""

import ast

from tests.docs.reference import BLOCK, PAGE, TABLE, signatures, tables
from tests.support.docs_pages import DOCS


def test_the_signatures_are_current():
    text = PAGE.read_text(encoding="utf-8")
    blocks = list(BLOCK.finditer(text))

    assert len(blocks) == text.count("```pyi") > 0
    for block in blocks:
        shown, current = (ast.unparse(ast.parse(each)) for each in (block["text"], signatures(block)))
        assert shown == current, "run `make reference`"


def test_the_tables_are_current():
    manual = "".join(page.read_text(encoding="utf-8") for page in DOCS.rglob("*.md"))

    assert {table["name"]: table["text"] for table in TABLE.finditer(manual)} == tables(), (
        "run `make reference`"
    )
