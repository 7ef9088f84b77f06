"""The signatures of the Python reference are those of the code."""

import ast

from tests.docs.signatures import BLOCK, PAGE, signatures


def test_the_signatures_are_current():
    text = PAGE.read_text(encoding="utf-8")
    blocks = list(BLOCK.finditer(text))

    assert len(blocks) == text.count("```pyi") > 0
    for block in blocks:
        shown, current = (ast.unparse(ast.parse(each)) for each in (block["text"], signatures(block)))
        assert shown == current, "run `python -m tests.docs.signatures`"
