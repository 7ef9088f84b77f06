"""Writes the manual's signatures, and its tables of findings and metrics: `make reference`.

A block lists its functions in the comment above it: `<!-- no-test: signatures in runs: get, wait -->`.
A table follows the comment `<!-- make reference: NAME -->`, and its header is written by hand.
"""

import ast
import inspect
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterable
from pkgutil import resolve_name

import django

from tests.support.docs_pages import DOCS

PAGE = DOCS / "reference/python.md"
BLOCK = re.compile(
    r"(?P<head><!-- no-test: signatures in (?P<owner>\S+): (?P<names>[^>]+) -->\n```pyi\n)(?P<text>[^`]*)"
)
TABLE = re.compile(r"(?P<head><!-- make reference: (?P<name>.+) -->\n\n(?:\|.*\n){2})(?P<text>(?:\|.*\n)*)")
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


def tables() -> dict[str, str]:
    """Return the rows of each table, as Markdown, by its name."""
    from tenantfair import doctor
    from tenantfair.contrib.celery.support import ROWS
    from tenantfair.metrics.families import FAMILIES, HISTOGRAMS, TASK_ATTEMPTS, TASK_DURATION, TASK_WAIT
    from tenantfair.monitoring.prometheus import GAUGES, WANTED
    from tests.contrib.celery.unreported import MEANINGLESS

    return {
        "celery": "".join(
            f"| {_listed((row.settings + ' ' + row.options).split())} | {_code(row.hint) or 'nothing'} |\n"
            for row in (*ROWS, MEANINGLESS)
        ),
        "findings": _rows((name, each.severity.value, each.meaning) for name, each in doctor.KINDS.items()),
        "gauges": _rows((each.name, _listed(each.labels), each.help) for each in (*GAUGES, WANTED)),
        "counters": _rows(
            (
                each.name,
                "; ".join(f"`{label}`: {_listed(values)}" for label, values in each.labels.items()),
                each.help,
            )
            for each in FAMILIES
        ),
        "histograms": _rows((each.name, each.help) for each in HISTOGRAMS),
        "tasks": _rows((each.name, each.help) for each in (TASK_ATTEMPTS, TASK_WAIT, TASK_DURATION)),
    }


def _rows(rows: Iterable[tuple[str, ...]]) -> str:
    escaped = ([cell.replace("|", r"\|") for cell in row] for row in rows)
    return "".join(f"| `{name}` | {' | '.join(cells)} |\n" for name, *cells in escaped)


def _code(hint: str) -> str:
    """Mark the flags, names and calls in a check's hint as code."""
    return re.sub(r"--[\w-]+|\w+\[.*?\]|\w+\(\)|\w+_\w+|[A-Z]{4,}", r"`\g<0>`", hint)


def _listed(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "example_project.settings")
    django.setup()
    for page in DOCS.rglob("*.md"):
        text, found = TABLE.subn(
            lambda table: table["head"] + tables()[table["name"]], page.read_text(encoding="utf-8")
        )
        if found:
            page.write_text(text, encoding="utf-8")
    text = BLOCK.sub(lambda block: block["head"] + signatures(block), PAGE.read_text(encoding="utf-8"))
    PAGE.write_text(text, encoding="utf-8")
    subprocess.run([sys.executable, "-m", "ruff", "format", PAGE], check=True)
