"""Identifies the build, so that an interrupted proof resumes only on the same code."""

from __future__ import annotations

import hashlib
import platform
import shutil
from pathlib import Path

import django
import psycopg

from tests.long.release.dependencies import Tree

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = ROOT / "tenantfair"


def digest(package: Path = PACKAGE) -> str:
    """Return a hash of every file of the package, committed or not."""
    found = hashlib.sha256()
    for path in sorted(package.rglob("*")):
        if path.is_file() and "__pycache__" not in path.parts:
            found.update(f"{path.relative_to(package)}\0{path.stat().st_size}\0".encode())
            found.update(path.read_bytes())
    return found.hexdigest()[:12]


def checks(root: Path = ROOT) -> str:
    """Return a hash of the proof's own code, and of the tests and pages that it uses."""
    if not (root / ".git").exists() or not shutil.which("git"):  # as in a source archive
        return "unknown"
    tree = Tree(root)
    return tree.digest(tree.needed_by(["tests/long/proof/__main__.py"]))


def versions(postgresql: str) -> dict[str, str]:
    return {
        "postgresql": postgresql,
        "python": platform.python_version(),
        "django": django.__version__,
        "psycopg": psycopg.__version__,
    }


def name(postgresql: str) -> str:
    """Return what a result is kept under: the same code with the same versions below it."""
    return " ".join([digest(), *(f"{what} {which}" for what, which in versions(postgresql).items())])
