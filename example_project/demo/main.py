"""`python -m example_project.demo`: four problems of a shared queue, with real workers.

Shows quiet customers behind a backlog, short runs beside long ones, and runs that crash or never end.
Exits with 0 only if tenantfair_certify judged at least 95 % of the waits and found no broken rule.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence

from example_project.demo import backlog, crashes, endless, long_runs
from example_project.demo.certificate import Verdicts
from example_project.demo.engines import CAP, THREADS
from example_project.devserver.database import server
from example_project.devserver.postgres import PostgresError
from example_project.devserver.processes import ChildFailed, Stopped, stoppable
from tenantfair.management.values import duration, integer
from tenantfair.utils.quantities import MINUTE


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the demo; return the exit code of the process."""
    options = _parser().parse_args(arguments)
    verdicts = Verdicts()
    try:
        with stoppable(), server() as server_url:
            for line in _acts(options, server_url, verdicts):
                print(line, flush=True)
    except Stopped as stop:
        print("\nStopped; the workers and the databases are gone.")
        return stop.code
    except (ChildFailed, PostgresError) as error:
        print(error, file=sys.stderr)
        return 1
    print(f"\n{verdicts.summary()}")
    failures = verdicts.failures(at_least=options.windows)
    for failure in failures:
        print(f"FAILED: {failure}")
    return 1 if failures else 0


def _acts(options: argparse.Namespace, server_url: str, verdicts: Verdicts) -> Iterator[str]:
    uploads = backlog.Uploads(options.noisy, options.quiet, options.each, options.workers, options.cap)
    yield from backlog.act(uploads, server_url, verdicts)
    yield ""
    yield from long_runs.act(options.long, server_url, verdicts)
    yield ""
    yield from crashes.act(options.crashes, options.long, server_url)
    yield ""
    yield from endless.act(options.long, server_url)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m example_project.demo", description=__doc__.split("\n\n")[1]
    )
    for name, default, what in (
        ("noisy", 2000, "uploads of the noisy customer"),
        ("quiet", 20, "number of quiet customers"),
        ("each", 3, "uploads of each quiet customer"),
        ("workers", 1, f"worker commands in the first act, with {THREADS} threads each"),
        ("cap", CAP, "runs of one customer at a time in the first act"),
        ("crashes", 200, "runs of the crashing tenant in the third act"),
        ("windows", 20, "fewest waits that must be judged"),
    ):
        parser.add_argument(
            f"--{name}", type=integer(1), default=default, metavar="N", help=f"{what} (%(default)s)"
        )
    parser.add_argument(
        "--long",
        type=duration(0.4, 10 * MINUTE),
        default=4.0,
        metavar="DURATION",
        help="length of a long run in the second and third act, and half of the fourth (%(default)gs)",
    )
    return parser
