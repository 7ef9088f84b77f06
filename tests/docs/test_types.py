"""The code of the README, the manual and the example passes mypy and pyright, and wrong calls do not."""

import json
import os
import re
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.docs.reader import Reader
from tests.support.docs_pages import DOCS, MANUAL_PAGES, ROOT, TUTORIAL, blocks

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not find_spec("pyright"), reason="needs the group `types`, as in `make test-long`"),
]

USAGE = Path(__file__).with_name("typed_usage.py")
MYPY_INI = """
[mypy]
strict = true
plugins = mypy_django_plugin.main
follow_imports = silent
# Django's views, admins and files take no type arguments at run time.
[mypy-example_project.statements.admin,example_project.statements.forms,example_project.statements.views]
disallow_any_generics = false
# The guides leave annotations out, and their models are in no installed app.
[mypy-MANUAL]
disallow_untyped_defs = false
disallow_untyped_calls = false
disallow_incomplete_defs = false
disallow_untyped_decorators = false
[mypy.plugins.django-stubs]
django_settings_module = example_project.settings
"""


@pytest.fixture
def files(tmp_path):
    """Write a project with all the code, and return the files to check."""
    shutil.copytree(ROOT / "example_project", tmp_path / "example_project")
    shutil.copy(USAGE, tmp_path)
    paths = {USAGE.name, "example_project/statements"}
    paths |= {"example_project/demo/tasks.py", "example_project/demo/sample_tasks.py"}
    reader = Reader(tmp_path, "", {})
    for number, block in enumerate([*blocks(ROOT / "README.md"), *blocks(TUTORIAL)]):
        # A block that adds to a file continues what `startproject` has written.
        if block.file is not None and not block.file[1]:
            package = (tmp_path / block.file[0]).parent
            package.mkdir(exist_ok=True)
            (package / "__init__.py").touch()
            reader.write(block)
            paths.add(block.file[0])
        elif statements := [reader.argv(each)[-1] for each in block.commands if " shell -c " in each]:
            (tmp_path / f"shell_{number}.py").write_text("\n".join(statements))
            paths.add(f"shell_{number}.py")
    assert {"shop/tasks.py", "statements/tasks.py"} <= paths
    return sorted(paths)


def manual(folder):
    """Write the Python of each page as a package of its own, and return the files."""
    # Celery has no annotations, and the other page has only settings.
    for page in sorted({*MANUAL_PAGES} - {TUTORIAL, DOCS / "celery.md", DOCS / "another-queue.md"}):
        name = re.sub(r"\W", "_", str(page.relative_to(ROOT).with_suffix("")))
        for block in blocks(page):
            path = block.file[0] if block.file else "shop/page.py"
            # Settings continue what `startproject` has written, and what is not run needs other packages.
            if block.language != "python" or not block.is_run or path.endswith(("settings.py", "urls.py")):
                continue
            (file := folder / name / path.removeprefix("shop/")).parent.mkdir(parents=True, exist_ok=True)
            (file.parent / "__init__.py").touch()
            with file.open("a") as stream:
                stream.write(re.sub(r"\bfrom shop\b", f"from {name}", block.text))
    return sorted(each.name for each in folder.glob("docs_*"))


def output_of(folder, *command):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYRIGHT_")}
    done = subprocess.run(
        [sys.executable, "-m", *command],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stdout


def mypy(folder, files):
    (folder / "mypy.ini").write_text(
        MYPY_INI.replace("MANUAL", ",".join(f"{each.name}.*" for each in folder.glob("docs_*")))
    )
    found = map(json.loads, output_of(folder, "mypy", "--output=json", *files).splitlines())
    return {
        (os.path.relpath(folder / each["file"], folder), each["line"]): each["message"]
        for each in found
        if each["severity"] == "error"
    }


def pyright(folder, files):
    # With --outputjson it does not ask PyPI for a newer version.
    report = json.loads(output_of(folder, "pyright", "--outputjson", "--pythonpath", sys.executable, *files))
    return {
        (os.path.relpath(folder / each["file"], folder), each["range"]["start"]["line"] + 1): each["message"]
        for each in report["generalDiagnostics"]
    }


@pytest.mark.parametrize("check", [mypy, pyright])
def test_only_the_wrong_calls_are_rejected(check, files, tmp_path):
    lines = enumerate(USAGE.read_text().splitlines(), 1)
    marked = {(USAGE.name, number) for number, line in lines if line.endswith("# rejected")}

    errors = check(tmp_path, [*files, *manual(tmp_path)])

    assert {where: message for where, message in errors.items() if where not in marked} == {}
    assert errors.keys() == marked
