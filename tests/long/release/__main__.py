"""Runs what a release needs beyond `.ci/run`. A part that has passed is skipped until its files change."""

import argparse
import subprocess
import sys
import time

from tests.long.release.parts import NAMES, parts
from tests.support.releases import ROOT


def main(arguments=None, root=ROOT):
    parser = argparse.ArgumentParser(prog="python -m tests.long.release", description=__doc__)
    parser.add_argument("--part", action="append", choices=NAMES, help="run this part, even if it has passed")
    chosen = parser.parse_args(arguments).part
    folder = root / ".cache/release-check"
    folder.mkdir(parents=True, exist_ok=True)
    known = parts(root)
    # Each of these files stands for a pass, and holds its minutes.
    passes = {name: folder / f"{name}-{part.fingerprint}" for name, part in known.items()}
    results = {
        name: f"passed earlier, in {path.read_text()} min" if path.exists() else "not run"
        for name, path in passes.items()
    }

    began, code = time.monotonic(), 0
    for name in chosen or [name for name in NAMES if not passes[name].exists()]:
        print(f"== {name}", flush=True)
        passes[name].unlink(missing_ok=True)
        has_passed, minutes = run(known[name], root)
        if has_passed:
            passes[name].write_text(minutes)
        else:
            code = 1
        results[name] = f"{'passed' if has_passed else 'FAILED'} in {minutes} min"
        print(f"{name}: {results[name]}", flush=True)
    print(f"\nThe release check took {_minutes_since(began)} min.")
    for name, result in results.items():
        print(f"{name}: {result}")
    return code


def run(part, root):
    """Return whether a part passes, and its minutes."""
    began = time.monotonic()
    # The caller's variables would narrow the part.
    command = ["make", "-s", "PART=", "QUICK=", "SECONDS=", f"ARGS={part.arguments}", part.target]
    return subprocess.call(command, cwd=root) == 0, _minutes_since(began)


def _minutes_since(began):
    return f"{(time.monotonic() - began) / 60:.1f}"


if __name__ == "__main__":
    sys.exit(main())
