"""Runs code in a Django project of its own, for settings that cannot be changed in a running process."""

from __future__ import annotations

import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from textwrap import dedent

import pytest
from django.db import connection

ROOT = Path(__file__).parents[2]
PRELUDE = "import django\ndjango.setup()\nfrom django.core.management import call_command\n"


def require(package: str) -> None:
    """Skip without `package`. It is not imported here, since importing some of them patches Django."""
    if find_spec(package) is None:
        pytest.skip(f"{package} is not installed")


def build_wheel(folder: Path) -> Path:
    """Build the wheel of the working tree in `folder`."""
    command = [sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", str(folder), str(ROOT)]
    built = subprocess.run(command, check=False, text=True, capture_output=True)
    assert built.returncode == 0, built.stdout + built.stderr
    (wheel,) = folder.glob("tenantfair-*.whl")
    return wheel


def postgresql() -> dict[str, object]:
    """Return an entry of DATABASES for this run's test database."""
    keys = ("ENGINE", "NAME", "USER", "PASSWORD", "HOST", "PORT", "OPTIONS")
    return {key: connection.settings_dict[key] for key in keys}


def run(folder: Path, settings: str, code: str, *, succeeds: bool = True) -> str:
    """Run `code` under the suite's settings plus `settings`, and return what it printed."""
    base = "from tests.settings import *\nALLOWED_HOSTS = ['*']\n"
    (folder / "project_settings.py").write_text(base + dedent(settings))
    environment = {
        **os.environ,
        "DJANGO_SETTINGS_MODULE": "project_settings",
        "PYTHONPATH": os.pathsep.join([str(folder), str(ROOT), *sys.path]),
    }
    done = subprocess.run(
        [sys.executable, "-c", PRELUDE + dedent(code)],
        cwd=folder,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=300,
        check=False,
    )
    assert (done.returncode == 0) == succeeds, done.stdout[-1500:]
    return done.stdout
