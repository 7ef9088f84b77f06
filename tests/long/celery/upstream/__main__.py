"""Downloads Celery's source distribution, and runs its tests of tasks and canvas with `plugin.py`.

All that is fetched stays in .cache/celery, so a second run fetches nothing. Other arguments go to pytest.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]
NEWEST = "5.7.0"
MODULES = ("t/integration/test_tasks.py", "t/integration/test_canvas.py")
# What those modules import or name in marks, beyond our own test dependencies.
PACKAGES = ("pydantic", "pytest-timeout")


def fetch(version: str) -> Path:
    """Return the folder with Celery's sources and, in `packages`, the dependencies of that version."""
    folder = ROOT / ".cache/celery" / version
    if not (folder / "ready").exists():
        shutil.rmtree(folder, ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "--quiet"]
        celery = f"celery=={version}"
        subprocess.run(
            [*pip, "download", "--no-deps", "--no-binary=celery", "-d", folder, celery], check=True
        )
        # The tests of 5.6 block on Redis for longer than a newer client's default timeout.
        client = "redis<7" if version.startswith("5.6.") else "redis"
        packages = [celery, client, *PACKAGES]
        subprocess.run([*pip, "install", "--target", folder / "packages", *packages], check=True)
        with tarfile.open(folder / f"celery-{version}.tar.gz") as archive:
            archive.extractall(folder, filter="data")
        (folder / "ready").touch()
    return folder


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.long.celery.upstream", description=__doc__)
    parser.add_argument("--version", default=NEWEST, help="the version of Celery")
    options, arguments = parser.parse_known_args()
    if shutil.which("redis-server") is None:
        sys.exit("Celery's test tasks take notes in Redis: redis-server must be on PATH.")
    folder = fetch(options.version)
    environment = os.environ | {
        "PYTHONPATH": os.pathsep.join([str(folder / "packages"), str(ROOT)]),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    plugins = ["-p", "pytest_timeout", "-p", "celery.contrib.pytest", "-p", f"{__package__}.plugin"]
    command = [sys.executable, "-m", "pytest", *plugins, "-q", "-rf", "--tb=line", *MODULES, *arguments]
    return subprocess.call(command, cwd=folder / f"celery-{options.version}", env=environment)


sys.exit(main())
