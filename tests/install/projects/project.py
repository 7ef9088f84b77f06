"""A Django project in a temporary folder, with a database of its own, driven through its commands."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from textwrap import dedent
from typing import Any

import psycopg

ROOT = Path(__file__).parents[3]
SETTINGS = """
import django, environ
SECRET_KEY = "only for tests"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {{"default": {{**environ.Env().db("DATABASE_URL"), "NAME": "{name}", "CONN_MAX_AGE": None}}}}
INSTALLED_APPS = ["tenantfair", *(["django_tasks"] if django.VERSION < (6,) else [])]
TASKS = {{"default": {{"BACKEND": "tenantfair.backend.TenantFairBackend"}}}}
TENANTFAIR = {{"DEFAULT_MAX_ACTIVE_RUNS": 4, "RETRY_LIMIT": 0, "LISTEN": False}}
"""


class Project:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def manage(
        self, *words: str, settings: str = "settings", code: int = 0
    ) -> subprocess.CompletedProcess[str]:
        path = os.pathsep.join([str(self.folder), str(ROOT)])
        done = subprocess.run(
            [sys.executable, "-m", "django", *words],
            env={**os.environ, "PYTHONPATH": path, "DJANGO_SETTINGS_MODULE": settings},
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
        )
        assert done.returncode == code, done.stdout[-3000:] + done.stderr[-3000:]
        return done

    def evaluate(self, function: str, settings: str = "settings") -> Any:
        """Call a function of the project's `scenes.py` and return its result."""
        script = f"import json, scenes; print(json.dumps(scenes.{function}()))"
        return json.loads(self.manage("shell", "-c", script, settings=settings).stdout.splitlines()[-1])


@contextmanager
def project_of(folder: Path, files: Mapping[str, str]) -> Iterator[Project]:
    """Write `files`; the text of `settings.py` is added to common settings."""
    name = f"project_{uuid.uuid4().hex}"
    for path, text in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(
            (SETTINGS.format(name=name) if path == "settings.py" else "") + dedent(text)
        )
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}")
        try:
            yield Project(folder)
        finally:
            server.execute(f"DROP DATABASE {name} WITH (FORCE)")
