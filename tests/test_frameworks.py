"""The core knows other task frameworks only through their entry points."""

import re
import subprocess
import sys
from importlib.metadata import EntryPoint
from pathlib import Path

import pytest
from django.core.checks import run_checks

import tenantfair
from tenantfair import conf, frameworks
from tenantfair.core.task_paths import UnknownTask, find_task
from tenantfair.exceptions import ConfigurationError

PACKAGE = Path(tenantfair.__file__).parent


def test_the_core_does_not_name_celery():
    files = [path for kind in ("py", "sql", "html") for path in PACKAGE.rglob(f"*.{kind}")]
    core = [path for path in files if not path.is_relative_to(PACKAGE / "contrib" / "celery")]
    core.remove(PACKAGE / "__init__.py")  # its docstring lists the public modules
    assert [path for path in core if re.search("celery|kombu", path.read_text("utf-8"), re.IGNORECASE)] == []


def test_a_project_without_the_setting_imports_no_celery():
    code = "import django, sys; django.setup(); import tenantfair.worker; sys.exit('celery' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False, cwd=PACKAGE.parent).returncode == 0


def test_the_run_of_a_framework_that_is_not_enabled_is_left_to_other_workers():
    with pytest.raises(UnknownTask, match="'celery'"):
        find_task("celery:shop.mail")


def test_a_frameworks_options_are_a_dictionary(settings):
    settings.TENANTFAIR = {"CELERY": "shop.celery.app"}
    with pytest.raises(ConfigurationError, match="must be a dictionary"):
        conf.get_settings()


def test_a_framework_whose_package_is_missing_fails_the_checks(settings, monkeypatch):
    entry = EntryPoint("other", "no_such_package:Framework", "tenantfair.frameworks")
    monkeypatch.setitem(conf.installed_frameworks(), "other", entry)
    settings.TENANTFAIR = {**settings.TENANTFAIR, "OTHER": {}}
    (message,) = run_checks(tags=["tenantfair"], databases=[])
    assert (message.id, "no_such_package" in message.msg) == ("tenantfair.E001", True)


@pytest.mark.parametrize(("path", "name"), [("shop.tasks.mail", "shop.tasks.mail"), ("other:a:b", "a:b")])
def test_a_tasks_name_is_its_path_without_the_framework(path, name):
    assert frameworks.task_name(path) == name
