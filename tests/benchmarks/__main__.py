"""Run workloads and print one Markdown table. Progress goes to stderr."""

import argparse
import sys
import time
from contextlib import ExitStack

from tests.benchmarks import rivals, workloads
from tests.benchmarks.harness import NotRun, start
from tests.benchmarks.report import Row, describe, table


def main(argv=None):
    every = workloads.WORKLOADS | rivals.WORKLOADS
    parser = argparse.ArgumentParser(prog="python -m tests.benchmarks", description=__doc__)
    parser.add_argument("--peers", action="store_true", help="run the comparisons with other queues")
    parser.add_argument("--only", action="append", choices=every, help="run this workload; repeatable")
    parser.add_argument("--scale", type=float, default=1.0, help="factor for sizes and rounds (default: 1)")
    options = parser.parse_args(argv)

    rows = []
    with start(options.scale) as bench, ExitStack() as ending:
        # If a workload fails or is interrupted, the rows before it are still printed.
        ending.callback(lambda: print(describe(bench), table(rows), sep="\n\n"))
        for name in options.only or (rivals if options.peers else workloads).WORKLOADS:
            began = time.monotonic()
            try:
                with bench.scope():
                    rows.extend((name, row) for row in every[name](bench))
            except NotRun as reason:
                rows.append((name, Row(str(reason))))
            print(f"{name}: {time.monotonic() - began:.0f} s", file=sys.stderr)


if __name__ == "__main__":
    main()
