"""Runs a slice of the tests, with real workers, on other versions of Python, Django and PostgreSQL.

A Python or a PostgreSQL that is not installed comes from conda-forge, through micromamba. All that is
installed stays in one folder, so a second run fetches nothing. A combination that cannot be set up fails.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tomllib
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from example_project.devserver.postgres import BinariesNotFound, binaries_of

ROOT = Path(__file__).resolve().parents[2]
# In place of Django's version: each dependency at the lower bound that pyproject.toml states.
LOWEST = "lowest"
# The same, with psycopg in pure Python.
PURE = "pure"
# psycopg 3.2.0 was published without its compiled part.
LOWEST_COMPILED = "psycopg[binary]==3.2.1"
OLDEST = f"3.11-{LOWEST}-15"
# In 16.4, DISCARD ALL still drops a login's default role.
COMBINATIONS = ("3.15-6.1-18", "3.14-6.0-17", "3.12-5.2-15", f"3.11-{PURE}-16.4", OLDEST)
# What CI runs on the oldest versions: real workers, and the driver.
SHORT_SLICE = (
    "docs/test_quick_start.py",
    "long/processes/test_smoke.py",
    "long/processes/test_read_only.py",
    "backend/test_backend.py",
    "claim/test_eras.py",
    "db",
)
# The matrix adds the other tests that touch the interpreter, another package or the server's catalog.
SLICE = (
    "long/production",
    *SHORT_SLICE,
    "admin/test_every_page.py::test_a_models_pages_work_alone_on_a_site",
    "backend/test_task_classes.py",
    "claim/test_cap.py",
    "claim/test_old_snapshot.py",
    "core/test_annotations.py",
    "core/test_task_options.py",
    "execution/test_custom_settings.py",
    "execution/test_execute.py",
    "execution/test_thread_state.py",
    "execution/test_unresettable_sessions.py",
    "install/projects/test_django_tenants.py::test_the_backend_runs_each_task_in_the_schema_it_was_enqueued_in",
    "install/test_two_domains.py",
    "long/processes/test_session_changes.py",
    "periodic/test_schedules.py",
    "runs/enqueuing/test_creating.py",
    "telemetry/test_otel.py",
    "telemetry/test_sentry.py",
    "long/processes/test_failed_attempts.py",
    "long/processes/test_kept_sessions.py",
    "claim/test_queue_limits.py",
    "install/test_data_migrations.py",
    "install/projects/test_customer_admins.py",
    "test_middleware.py",
    "utils/test_imports.py",
    "utils/test_jitter.py",
    "utils/test_process_table.py",
    "worker/system",
    "execution/leftovers",
    "execution/test_control.py",
    "execution/test_frames.py",
    "execution/test_locks.py",
    "db/test_wrapper.py",
    "worker/loop",
    "worker/services/test_timeouts.py",
)
# What the release check runs on the combinations between the newest and the oldest.
MIDDLE_SLICE = (
    *SHORT_SLICE,
    "execution/test_control.py",
    "execution/test_frames.py",
    "execution/test_thread_state.py",
    "execution/test_unresettable_sessions.py",
)
PYTEST_OPTIONS = ("-q", "--durations=10", "--strict-skips", "-n3", "--dist=loadfile", "-m", "not variant")
PRINT_VERSIONS = """
import platform, django, psycopg
print(f"Python {platform.python_version()}, Django {django.__version__},", end=" ")
print(f"psycopg {psycopg.__version__} ({psycopg.pq.__impl__})")
"""


class SetupFailed(Exception):
    """Something that a combination needs cannot be installed."""


class Combination(NamedTuple):
    python: str
    django: str
    postgresql: str

    def __str__(self) -> str:
        return "-".join(self)


def combination(text: str) -> Combination:
    if not re.fullmatch(rf"3\.\d+-(\d+\.\d+|{LOWEST}|{PURE})-\d+(\.\d+)?", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not like {' or '.join(COMBINATIONS)}")
    return Combination(*text.split("-"))


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.long.matrix",
        description=__doc__,
        epilog="Other arguments go to pytest in place of the slice.",
        allow_abbrev=False,
    )
    parser.add_argument(
        "--only",
        action="append",
        type=combination,
        metavar="PYTHON-DJANGO-POSTGRESQL",
        help=f"run this combination; repeat it for several (default: {', '.join(COMBINATIONS)})",
    )
    parser.add_argument(
        "--folder", type=Path, default=ROOT / ".matrix", help="for downloads and logs (default: .matrix)"
    )
    parser.add_argument("--oldest", action="store_true", help=f"run a short slice on {OLDEST}")
    parser.add_argument(
        "--after-ci", action="store_true", help="run only the release check's part of the slice"
    )
    options, tests = parser.parse_known_args()
    folder = options.folder.resolve()
    (folder / "logs").mkdir(parents=True, exist_ok=True)
    tests = tests or [f"tests/{path}" for path in (SHORT_SLICE if options.oldest else SLICE)]
    chosen = options.only or list(map(combination, [OLDEST] if options.oldest else COMBINATIONS))
    passed = []
    # The later combinations are installed while the earlier ones run.
    with ThreadPoolExecutor(1) as installer:
        for each, installed in [(each, installer.submit(install, each, folder)) for each in chosen]:
            own = [f"--sample={each}", *beyond_ci(each, tests)] if options.after_ci else tests
            passed.append(run(each, installed, folder, own))
    print(f"{sum(passed)} of {len(passed)} combinations passed")
    return 0 if all(passed) else 1


def beyond_ci(versions: Combination, tests: list[str]) -> list[str]:
    """Return those of the tests that the release check runs on this combination."""
    if str(versions) in COMBINATIONS[1:-1]:
        return [test for test in tests if test.removeprefix("tests/") in MIDDLE_SLICE]
    in_ci = SHORT_SLICE if str(versions) == OLDEST else ()
    # The release check builds the whole deployment once, among its recipes.
    return [test for test in tests if test.removeprefix("tests/") not in (*in_ci, "long/production")]


def install(versions: Combination, folder: Path) -> tuple[Path, Path]:
    """Return the Python of a combination, and the folder of its PostgreSQL's programs."""
    return virtual_environment(versions, folder), postgresql(versions.postgresql, folder)


def run(versions: Combination, installed: Future[tuple[Path, Path]], folder: Path, tests: list[str]) -> bool:
    """Run the tests on one combination, print the result and return whether they passed."""
    try:
        python, programs = installed.result()
        found = f"{output_of(python, '-c', PRINT_VERSIONS)}, {output_of(programs / 'postgres', '--version')}"
    except SetupFailed as reason:
        print(f"{versions}: not run: {reason}", flush=True)
        return False
    print(f"{versions}: {found}", flush=True)
    log = folder / "logs" / f"{versions}.log"
    with log.open("w") as output:
        code = subprocess.call(
            [python, "-m", "pytest", *PYTEST_OPTIONS, *tests],
            cwd=ROOT,
            env=clean_environment() | {"PYTHONPATH": str(ROOT), "TENANTFAIR_PG_BIN": str(programs)},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
        )
    lines = log.read_text(errors="replace").splitlines()
    print(*([*lines[-20:], f"All of it is in {log}"] if code else lines[-1:]), sep="\n", flush=True)
    return code == 0


def virtual_environment(versions: Combination, folder: Path) -> Path:
    """Return the Python of an environment with the dependencies. The package itself is the working tree."""
    home = folder / f"venv-{versions.python}-{versions.django}"
    python, installed, wanted = home / "bin/python", home / "installed.txt", requirements(versions.django)
    if not installed.exists():
        output_of(interpreter(versions.python, folder), "-m", "venv", "--clear", home)
        installed.touch()
    if installed.read_text().splitlines() != wanted:
        pip = (python, "-m", "pip", "install", "--no-input", "--no-compile")
        output_of(*pip, *wanted)
        output_of(*pip, "--no-deps", "--editable", ROOT)  # for its entry points
        installed.write_text("\n".join(wanted))
    return python


def requirements(django: str) -> list[str]:
    """Return the dependencies of the package, its extras and its tests, for a version of Django."""
    config = tomllib.loads((ROOT / "pyproject.toml").read_text())
    groups, extras = config["dependency-groups"], config["project"]["optional-dependencies"]
    if django not in ("5.2", LOWEST, PURE):
        del extras["backport"]
    stated = [*config["project"]["dependencies"], *(each for extra in extras.values() for each in extra)]
    for_tests = [each for each in (*groups["example"], *groups["test"]) if isinstance(each, str)]
    if django not in (LOWEST, PURE):
        return [*stated, *for_tests, f"Django~={django}.0"]
    lowest = [each.replace(">=", "==", 1) for each in stated]
    if django == PURE:
        return lowest + [each.replace("[binary]", "") for each in for_tests]
    return [LOWEST_COMPILED if each.startswith("psycopg") else each for each in lowest] + for_tests


def interpreter(version: str, folder: Path) -> Path:
    """Return a Python of this version that can make virtual environments."""
    name = f"python{version}"
    candidates = [shutil.which(name)]
    if pyenv := shutil.which("pyenv"):
        candidates += Path(output_of(pyenv, "root")).glob(f"versions/{version}.*/bin/{name}")
    for candidate in filter(None, candidates):
        if subprocess.call([candidate, "-c", "import venv, ensurepip"], stderr=subprocess.DEVNULL) == 0:
            return Path(candidate)
    return from_conda_forge("python", version, folder) / name


def postgresql(version: str, folder: Path) -> Path:
    """Return the folder of the programs of a major version, or of one exact release."""
    if version.isdigit():
        with suppress(BinariesNotFound):
            return binaries_of(int(version))
    return from_conda_forge("postgresql", version, folder)


def from_conda_forge(package: str, version: str, folder: Path) -> Path:
    """Return the folder of the package's programs, which are installed at first use."""
    prefix = folder / f"{package}-{version}"
    if not (prefix / "installed.txt").exists():
        if not shutil.which("micromamba"):
            raise SetupFailed(f"install {package} {version}, or micromamba to fetch it")
        output_of(
            *("micromamba", "create", "--yes", f"--root-prefix={folder / 'mamba'}", f"--prefix={prefix}"),
            *("--override-channels", "--channel=conda-forge", f"{package}={version}"),
        )
        (prefix / "installed.txt").touch()
    return prefix / "bin"


def output_of(*command: str | Path) -> str:
    done = subprocess.run(command, check=False, text=True, capture_output=True, env=clean_environment())
    if done.returncode != 0:
        raise SetupFailed(f"{' '.join(map(str, command[:4]))} failed:\n{(done.stdout + done.stderr)[-1500:]}")
    return done.stdout.strip()


def clean_environment() -> dict[str, str]:
    """Return the environment less what would lead to this interpreter's packages, settings or server."""
    unwanted = {"DATABASE_URL", "DJANGO_SETTINGS_MODULE", "PYTHONHOME", "PYTHONPATH", "VIRTUAL_ENV"}
    return {name: value for name, value in os.environ.items() if name not in unwanted}


if __name__ == "__main__":
    sys.exit(main())
