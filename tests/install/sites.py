"""Runs a site of `released/` in a long-lived process, on an earlier release or on the working tree."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from django.db import connections

from tests.support import releases

_CONNECTION_KEYS = ("ENGINE", "NAME", "USER", "PASSWORD", "HOST", "PORT", "OPTIONS")


@contextmanager
def running_site(
    site: str, folder: Path, release: str | None, *, is_copy: bool = False, **aliases: str
) -> Iterator[Callable[..., Any]]:
    """Yield a function that calls the function of the module `site` that it is given by name.

    `folder` must not exist yet. A `release` of None is the working tree, with `is_copy` a copy in `folder`.
    `aliases` maps the site's database aliases to those of the test.
    """
    shutil.copytree(Path(__file__).with_name("released"), folder)
    shutil.copy(releases.ROOT / "tests/settings.py", folder / "base_settings.py")
    package_home = folder if release or is_copy else releases.ROOT
    if is_copy:
        shutil.copytree(releases.ROOT / "tenantfair", folder / "tenantfair")
    if release:
        try:
            releases.extract(release, folder)
        except releases.ReleaseMissing as reason:
            pytest.skip(str(reason))
    databases = {
        name: {key: connections[alias].settings_dict[key] for key in _CONNECTION_KEYS}
        for name, alias in aliases.items()
    }
    environment = {name: value for name, value in os.environ.items() if name != "DJANGO_SETTINGS_MODULE"}
    with subprocess.Popen(
        [sys.executable, "-c", f"import serving, {site}; serving.serve({site})"],
        cwd=folder,
        env=environment | {"SITE_DATABASES": json.dumps(databases), "PYTHONPATH": str(package_home)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:

        def answer(to: str) -> Any:
            line = process.stdout.readline()
            assert line, f"the process of {release or 'the working tree'} failed in {to}"
            return json.loads(line)

        def call(name: str, *arguments: object) -> Any:
            print(json.dumps([name, arguments]), file=process.stdin, flush=True)
            return answer(f"{name}()")

        try:
            assert Path(answer("its start")).parents[1].samefile(package_home)
            yield call
        finally:
            process.kill()


def install_release(release, alias, folder):
    """Give `alias` the schema of a release, with that release's own code."""
    with running_site("site_bare", folder / f"release {release}", release, default=alias) as call:
        call("install")


def without_additions(current, released):
    """Return `current` without the keys that `released` lacks, at any depth: a release may add fields."""
    if isinstance(current, dict) and isinstance(released, dict):
        return {key: without_additions(current[key], released[key]) for key in released if key in current}
    if isinstance(current, list) and isinstance(released, list) and len(current) == len(released):
        return [without_additions(*pair) for pair in zip(current, released, strict=True)]
    return current


@contextmanager
def around_each_commit(alias: str, work: Callable[[], object]) -> Iterator[None]:
    """Call `work` before and after every change of the schema that is not inside a transaction."""
    connection = connections[alias]

    def wrapper(execute, sql, *rest):
        if connection.in_atomic_block or sql.lstrip().startswith("SELECT"):
            return execute(sql, *rest)
        work()
        answer = execute(sql, *rest)
        work()
        return answer

    with connection.execute_wrapper(wrapper):
        yield
