"""Applies the mutants one by one, and fails unless each is killed by its test."""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Sequence
from contextlib import closing
from fnmatch import fnmatch

from tests.long.mutants.catalog import MUTANTS
from tests.long.mutants.judge import verdicts


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.long.mutants", description=__doc__)
    parser.add_argument("--list", action="store_true", help="describe the mutants and run nothing")
    parser.add_argument("--only", nargs="+", default=["*"], metavar="NAME", help="names or shell patterns")
    options = parser.parse_args(arguments)
    for pattern in options.only:
        if not any(fnmatch(mutant.name, pattern) for mutant in MUTANTS):
            parser.error(f"no mutant matches {pattern!r}")
    chosen = [mutant for mutant in MUTANTS if any(fnmatch(mutant.name, each) for each in options.only)]
    if options.list:
        for mutant in chosen:
            print(f"{mutant.name}: {mutant.rule}\n    {mutant.change.target}\n    tests/{mutant.test}")
        return 0

    killed = 0
    with closing(verdicts(chosen)) as found:
        for mutant, outcome, detail, seconds in found:
            print(f"{outcome:8} {seconds:5.1f} s  {mutant.name}: {mutant.rule}", flush=True)
            if outcome == "killed":
                killed += 1
            else:
                print(f"    tests/{mutant.test}\n    {detail}".rstrip(), flush=True)
    print(f"{killed} of {len(chosen)} mutants killed")
    return 0 if killed == len(chosen) else 1


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    sys.exit(main())
