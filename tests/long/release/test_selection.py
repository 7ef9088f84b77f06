"""An old test runs unless today's tests repeat it, with all that it depends on."""

import subprocess

import pytest

from tests.long.release import last_release
from tests.long.release.dependencies import Tree
from tests.long.release.selection import select
from tests.support.releases import COMMITS, ROOT

TASKS = "@task\ndef used(): return 1\n"
SPARE = "@task(queue_name='other')\nasync def spare(): pass\n"
RELEASES = 'COMMITS = {\n    "0.1.0": "a",\n}\nLAST_RELEASE = list(COMMITS)[-1]\n'
RELEASE = {
    "pyproject.toml": '[tool.pytest.ini_options]\naddopts = "-p tests.support.plugin"\n',
    "tenantfair/conf.py": "",
    "docs/guide.md": "",
    "docs/other.md": "",
    "tests/conftest.py": "pytest.register_assert_rewrite('tests.support.rows')",
    "tests/variants.txt": "",
    "tests/support/plugin.py": "",
    "tests/support/releases.py": RELEASES,
    "tests/support/rows.py": "",
    "tests/support/factories.py": "from tests.support import rows",
    "tests/support/tasks.py": TASKS + SPARE,
    "tests/admin/conftest.py": "",
    "tests/admin/pages.py": "",
    "tests/admin/test_list.py": "from tests.support.factories import run",
    "tests/admin/test_form.py": "",
    "tests/api/pinned.txt": "",
    "tests/api/test_api.py": "Path(__file__).with_name('pinned.txt')",
    "tests/docs/test_guide.py": "DOCS / 'guide.md'",
    "tests/docs/test_links.py": "DOCS.rglob('*.md')",
    "tests/install/test_rollback.py": "from tests.support.releases import LAST_RELEASE",
    "tests/install/test_upgrade.py": "from tests.support.releases import COMMITS",
    "tests/worker/test_start.py": "enqueue('tests.support.tasks.used')",
}
ALL = "api form guide links list rollback start upgrade"


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        if text is None:
            (root / name).unlink()
        else:
            (root / name).write_text(text)


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("tenantfair/conf.py", "x = 1", ""),
        ("tests/variants.txt", "admin", ""),
        ("tests/admin/test_new.py", "", ""),
        ("tests/admin/test_form.py", "def test_more(): pass", "form"),
        ("tests/admin/test_form.py", None, "form"),
        ("tests/admin/conftest.py", "x = 1", "form list"),
        ("tests/admin/pages.py", "x = 1", "form list"),
        ("tests/admin/pages.py", None, "form list"),
        ("tests/worker/conftest.py", "", "start"),
        ("tests/support/rows.py", "x = 1", "list"),
        ("tests/support/releases.py", RELEASES.replace("}", '    "0.2.0": "b",\n}'), "rollback"),
        ("tests/support/releases.py", RELEASES.replace("0.1.0", "0.2.0"), "rollback upgrade"),
        ("tests/support/releases.py", f"{RELEASES}x = 1", "rollback upgrade"),
        ("tests/api/pinned.txt", "more", "api"),
        ("docs/guide.md", "more", "guide links"),
        ("docs/other.md", "more", "links"),
        ("tests/support/tasks.py", TASKS.replace("1", "2") + SPARE, "start"),
        ("tests/support/tasks.py", SPARE, "start"),
        ("tests/support/tasks.py", TASKS, ""),
        ("tests/support/tasks.py", f"{TASKS}{SPARE}def added(): pass", ""),
        ("tests/admin/conftest.py", "@pytest.fixture(autouse=True)\ndef added(): pass", "form list"),
        ("tests/support/plugin.py", "def pytest_configure(): pass", ALL),
        ("tests/conftest.py", "x = 1", ALL),
        ("pyproject.toml", "[tool.pytest.ini_options]", ALL),
    ],
)
def test_a_change_selects_the_old_tests_that_depend_on_it(tmp_path, name, text, expected):
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    write(tmp_path, RELEASE)
    release = Tree(tmp_path)
    write(tmp_path, {name: text})

    selected = select(release, Tree(tmp_path))

    assert sorted(test.rpartition("test_")[2].removesuffix(".py") for test in selected) == expected.split()


def test_the_selection_has_every_test_that_a_release_had_to_excuse():
    older, newer = Tree(ROOT, COMMITS["0.8.0"]), Tree(ROOT, COMMITS["0.9.0"])
    failed = last_release.excused(newer.files["tests/long/release/excused.toml"].decode())
    # An id names a module, and perhaps a class in it.
    modules = [test.partition("::")[0].partition(".Test")[0] for test in failed]

    selected = select(older, newer)

    assert len(modules) == 23
    assert {f"tests/{module.replace('.', '/')}.py" for module in modules} <= selected
    assert len(selected) < len(older.tests) / 3
