"""Imports follow the layers in pyproject.toml, form no cycle, and use no other module's private names."""

import ast
import subprocess
import sys
from graphlib import TopologicalSorter
from pathlib import Path

import grimp

ROOT = Path(__file__).resolve().parents[2]
LINT = (
    "from importlinter.cli import lint_imports; raise SystemExit(lint_imports(no_cache=True, no_logo=True))"
)


def test_imports_point_downwards() -> None:
    # In another process, because the linter disables all loggers that exist.
    linted = subprocess.run(
        [sys.executable, "-c", LINT], cwd=ROOT, capture_output=True, text=True, check=False
    )

    assert linted.returncode == 0, linted.stdout + linted.stderr


def test_no_module_imports_itself_through_others():
    graph = grimp.build_graph("tenantfair", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}

    # A cycle raises an error that lists its modules.
    order = list(TopologicalSorter(imports).static_order())

    assert order.index("tenantfair.db.database") < order.index("tenantfair.worker.worker")


def test_no_module_imports_a_private_module_or_name():
    private = [
        f"{path.relative_to(ROOT)}: {node.module}.{imported.name}"
        for path in (ROOT / "tenantfair").rglob("*.py")
        # Django would take a helper of the migrations for a migration unless its name were private.
        if path.parent.name != "migrations"
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ImportFrom) and node.module.startswith("tenantfair")
        for imported in node.names
        if "._" in f"{node.module}.{imported.name}".replace(".__", ".")
    ]

    assert private == []
