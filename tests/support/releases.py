"""The code of earlier releases, taken from the git history."""

from __future__ import annotations

import io
import subprocess
import tarfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
COMMITS = {"0.1.0": "d72caf1", "0.2.0": "52d1cc7", "0.3.0": "3e8e724"}
LAST_RELEASE = list(COMMITS)[-1]
# Its project in tests/install/released.
LAST_SITE = f"site_{LAST_RELEASE.replace('.', '_')}"


class ReleaseMissing(Exception):
    """git is not installed, or the clone lacks the release's commit."""


def extract(release: str, folder: Path) -> None:
    """Write the package of `release` into `folder`."""
    command = ["git", "archive", COMMITS[release], "tenantfair"]
    try:
        archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=True)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        raise ReleaseMissing(f"needs release {release} in the git history") from error
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder, filter="data")
