"""Writes the signatures of the Python reference from the source: `python -m tests.docs.signatures`.

A block lists its functions in the comment above it: `<!-- no-test: signatures in runs: get, wait -->`.
"""

import ast
import inspect
import os
import re
import subprocess
import sys
import textwrap
from pkgutil import resolve_name

import django

from tests.support.docs_pages import DOCS

PAGE = DOCS / "reference/python.md"
BLOCK = re.compile(
    r"(?P<head><!-- no-test: signatures in (?P<owner>\S+): (?P<names>[^>]+) -->\n```pyi\n)(?P<text>[^`]*)"
)
# The page describes these once, for all functions.
_COMMON = {"using", "expected_version"}


def signatures(block: re.Match[str]) -> str:
    """Return the stubs of the functions that a block names. `*` stands for all that are public."""
    owner = resolve_name(f"tenantfair.{block['owner']}")
    if block["names"] == "*":
        public = getattr(owner, "__all__", [name for name in vars(owner) if not name.startswith("_")])
        names = [name for name in public if inspect.isfunction(getattr(owner, name))]
    else:
        names = block["names"].split(", ")
    return "".join(_stub(inspect.getsource(getattr(owner, name))) for name in names)


def _stub(source: str) -> str:
    (node,) = ast.parse(textwrap.dedent(source)).body
    if isinstance(node, ast.ClassDef):
        node.body = [field for field in node.body if isinstance(field, ast.AnnAssign)]
    else:
        node.body = [ast.Expr(ast.Constant(...))]
        for keyword in [each for each in node.args.kwonlyargs if each.arg in _COMMON]:
            index = node.args.kwonlyargs.index(keyword)
            del node.args.kwonlyargs[index], node.args.kw_defaults[index]
    return f"{ast.unparse(node)}\n"


if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "example_project.settings")
    django.setup()
    text = BLOCK.sub(lambda block: block["head"] + signatures(block), PAGE.read_text(encoding="utf-8"))
    PAGE.write_text(text, encoding="utf-8")
    subprocess.run([sys.executable, "-m", "ruff", "format", PAGE], check=True)
