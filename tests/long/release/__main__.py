"""Runs what a release needs beyond `.ci/run`. A part that has passed on the same files is skipped."""

import argparse
import hashlib
import subprocess
import sys
from pathlib import Path

from tests.support.releases import ROOT

# The arguments of `make` for each part.
PARTS = {
    "variants": ["test-variants", "ARGS=--strict-skips"],
    "last-release": ["test-last-release", "ARGS=-m 'not slow'"],
    "last-release-long": ["test-last-release", "ARGS=-m slow"],
    "matrix": ["test-matrix"],
    "proof": ["proof"],
    "soak": ["soak"],
}


def digest(root):
    """Return a hash of the files that git does not ignore. Markdown is left to `.ci/run`."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", ":!*.md"]
    found = hashlib.sha256()
    for name in sorted(subprocess.check_output(listing, cwd=root, text=True).split("\0")):
        if (path := Path(root, name)).is_file():
            found.update(name.encode() + hashlib.sha256(path.read_bytes()).digest())
    return found.hexdigest()[:12]


def main(arguments=None, root=ROOT):
    parser = argparse.ArgumentParser(prog="python -m tests.long.release", description=__doc__)
    parser.add_argument("--part", action="append", choices=PARTS, help="run this part, even if it has passed")
    chosen = parser.parse_args(arguments).part
    passed = root / ".cache/release-check" / digest(root)
    passed.mkdir(parents=True, exist_ok=True)

    failed = []
    for name in chosen or [name for name in PARTS if not (passed / name).exists()]:
        print(f"== {name}", flush=True)
        (passed / name).unlink(missing_ok=True)
        # The caller's variables would narrow the part.
        if (
            subprocess.call(["make", "-s", "PART=", "ARGS=", "QUICK=", "SECONDS=", *PARTS[name]], cwd=root)
            == 0
        ):
            (passed / name).touch()
        else:
            failed.append(name)
    for name in PARTS:
        print(f"{name}:", "FAILED" if name in failed else "passed" if (passed / name).exists() else "not run")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
